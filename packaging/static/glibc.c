/* Linked into the static program only. It fixes two things that glibc does badly without a dynamic loader. */
#include <nss.h>
#include <string.h>
#include <sys/random.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the static program needs glibc 2.34 or later to build"
#endif

/* A static glibc still loads the modules that /etc/nsswitch.conf names. They belong to the machine's own libc, and can
 * crash a program that contains another version. `files` and `dns` are built into glibc, so only they are used. */
__attribute__((constructor)) static void use_built_in_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("services", "files");
}

void *__real_dlsym(void *library, const char *name);

/* The crate getrandom looks for its system call with dlsym, which finds nothing in a static program. It would then
 * need /dev/urandom. The linker's `--wrap=dlsym` sends the lookup here. */
void *__wrap_dlsym(void *library, const char *name) {
    return strcmp(name, "getrandom") == 0 ? (void *)getrandom : __real_dlsym(library, name);
}
