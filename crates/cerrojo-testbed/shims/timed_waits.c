/*
 * Follows clock_skew.c, for programs that compute the deadline of a wait from the wall clock, as MariaDB and MySQL do. The kernel's
 * clock is right, so each such wait would be too long or too short by the skew. This takes the skew out of the deadline again.
 */
#include <pthread.h>

int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex, const struct timespec *restrict until)
{
    /* A condition does not tell its clock, so it is taken to be the one that is nearer to the deadline. */
    struct timespec wall, monotonic, right = *until;
    clock_gettime(CLOCK_REALTIME, &wall);
    clock_gettime(CLOCK_MONOTONIC, &monotonic);
    if (labs(until->tv_sec - monotonic.tv_sec) < labs(until->tv_sec - wall.tv_sec))
        return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
    /* A deadline at the end of time would overflow. */
    int64_t back_ns = until->tv_sec < INT64_MAX / 2 ? -__atomic_load_n(skew_ns, __ATOMIC_RELAXED) : 0;
    shift(&right, &back_ns);
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &right);
}
