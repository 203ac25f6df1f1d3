// Holds a lock of `cerrojo serve` while it works. Needs Java 17. See docs/server.md.
//
// Run the demo with `java Lock.java report`.
// In your program, add your `package` line and call `Lock.with(name, label, ttl, wait, work)`.
// It throws LockTakenException, LockLostException, or for any other failure their base LockException.
// For a private certificate authority, name a key store in the property javax.net.ssl.trustStore.

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Pattern;

/** Pass {@link #token} to the resource. Call {@link #check} before each step, or attach an action to {@link #lost}. */
public final class Lock {
    private static final String URLS = env("CERROJO_URL", "http://127.0.0.1:7420");
    // A token from a file may have a line end or a byte order mark. An error about them would show the token.
    private static final String BEARER = env("CERROJO_BEARER", "").replaceAll("[^ -~]", "").strip();
    private static final long CALL_MS = 5000;
    private static final long COPY_MS = 10_000;
    // The work gets a quarter of the TTL to stop, and at most this.
    private static final long GRACE_MS_MAX = 5000;
    // Without HTTP/2, each copy of a request has a connection of its own.
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** The lock was not granted, or is lost. */
    public static class LockException extends Exception {
        private static final long serialVersionUID = 1;

        LockException(String message) {
            super(message);
        }
    }

    /** Someone else had the lock until the wait ended. */
    public static final class LockTakenException extends LockException {
        private static final long serialVersionUID = 1;

        LockTakenException(String message) {
            super(message);
        }
    }

    /** The lock is no longer held. */
    public static final class LockLostException extends LockException {
        private static final long serialVersionUID = 1;

        LockLostException(String message) {
            super(message);
        }
    }

    /** What runs under the lock. */
    public interface Work {
        void run(Lock lock) throws Exception;
    }

    private record Grant(String owner, String token, long renewAt, long stopAt) {}

    private record Answer(int server, long sent, int status, String text) {
        /** An answer is flat and these values need no escapes, so this stands in for a JSON library. */
        String field(String name) {
            var found = Pattern.compile("\"" + name + "\"\\s*:\\s*\"?(\\w+)").matcher(text);
            return found.find() && !found.group(1).equals("null") ? found.group(1) : null;
        }

        /** 0 is no answer. A proxy can send any error, so only the server's 410 refuses a renewal. */
        boolean isFinal(String path) {
            if (path.equals("renew")) return status == 200 || status == 410;
            return status != 0 && status != 408 && status != 429 && status < 500;
        }

        Grant grant(long ttlMs) throws LockException {
            if (status == 409) throw new LockTakenException(status + " " + text);
            if (status == 410) throw new LockLostException(status + " " + text);
            if (status != 200) throw new LockException(status + " " + text);
            long start = sent + Long.parseLong(field("waited_ms"));
            long usable = Long.parseLong(field("valid_for_ms")) - Math.min(ttlMs / 4, GRACE_MS_MAX);
            return new Grant(field("owner"), field("token"), start + usable / 3, start + usable);
        }
    }

    /** Completes with the reason of a loss, and before the release. */
    public final CompletableFuture<String> lost = new CompletableFuture<>();

    private final List<String> urls = servers(URLS);
    private final String name;
    private final long ttlMs;
    private volatile Grant grant;
    private volatile int preferred;

    private Lock(String name, long ttlMs) throws LockException {
        var id = new byte[16];
        new SecureRandom().nextBytes(id);
        this.grant = new Grant(HexFormat.of().formatHex(id), null, 0, 0);
        this.name = name;
        this.ttlMs = ttlMs;
    }

    /** Holds the lock while the work runs. Throws unless the lock was held throughout. */
    public static void with(String name, long ttlSeconds, long waitSeconds, Work work) throws Exception {
        with(name, null, ttlSeconds, waitSeconds, work);
    }

    /** Holds the lock with a label, which others see beside the host and the process id. */
    public static void with(String name, String label, long ttlSeconds, long waitSeconds, Work work) throws Exception {
        var lock = new Lock(name, ttlSeconds * 1000);
        var renewer = new Thread(lock::keep, "renewer of " + name);
        renewer.setDaemon(true);
        try {
            lock.acquire(waitSeconds * 1000, label);
            renewer.start();
            lock.check();
            work.run(lock);
            lock.check();
        } catch (Exception error) {
            // What `lost` has interrupted or cancelled throws an exception of its own kind.
            if (error instanceof LockException || !lock.lost.isDone()) throw error;
            throw (LockException) new LockLostException("the lock is lost").initCause(error);
        } finally {
            // This stops work that has outlived the block.
            lock.lost.complete("the lock is released");
            renewer.interrupt();
            // Also after a failed acquire: a request without an answer may have been granted.
            lock.release(renewer);
        }
    }

    /** A decimal number, or null on an approximate store. */
    public String token() {
        return grant.token();
    }

    /** Throws {@link LockLostException} if the lock is lost or released. */
    public void check() throws LockException {
        // The check reads the clock itself: after a pause of the process, it may run before the renewer.
        if (now() >= grant.stopAt()) lose("no renewal in time");
        if (lost.isDone()) throw new LockLostException("the lock is lost");
    }

    private void lose(String reason) {
        if (lost.complete(reason)) System.err.println("lost the lock: " + reason);
    }

    /** Sends copies to the next servers, from 1 s after the answer is due. The first answer counts. */
    private Answer call(String path, String fields, long deadline, long due)
            throws LockException, InterruptedException {
        var body = "{\"name\":" + quote(name) + ",\"owner\":" + quote(grant.owner()) + fields + "}";
        var answers = new LinkedBlockingQueue<Answer>();
        var copies = new ArrayList<Future<?>>();
        int server = preferred;
        try {
            for (long sendAt = now(); now() < deadline; ) {
                if (now() >= sendAt) {
                    copies.add(post(server++, path, body, msUntil(due) + COPY_MS, answers));
                    // At a fixed rate, a round-robin balancer could send every copy to the same server.
                    sendAt = Math.max(due + 1000, now() + ThreadLocalRandom.current().nextLong(500, 1000));
                }
                var answer = answers.poll(msUntil(Math.min(sendAt, deadline)), MILLISECONDS);
                if (answer == null) continue;
                int status = answer.status();
                if (answer.isFinal(path)) {
                    preferred = answer.server();
                    return answer;
                }
                System.err.println("retrying " + path + ": " + (status == 0 ? answer.text() : status));
                long pauseMs = status == 429 ? 1000 : ThreadLocalRandom.current().nextLong(100, 500);
                sendAt = Math.min(sendAt, now() + pauseMs);
            }
        } finally {
            copies.forEach(copy -> copy.cancel(true));
        }
        throw new LockException(path + ": no answer in time");
    }

    private void acquire(long waitMs, String label) throws LockException, InterruptedException {
        var fields = ",\"ttl\":\"" + ttlMs + "ms\",\"host\":" + quote(host())
                + ",\"pid\":" + ProcessHandle.current().pid() + ",\"label\":" + quote(label);
        var within = ",\"answer_within\":\"1s\"";
        long end = now() + waitMs;
        Answer answer;
        while (true) {
            var wait = ",\"wait\":\"" + msUntil(end) + "ms\"";
            answer = call("acquire", fields + wait + within, end + CALL_MS, within.isEmpty() ? end : now() + 1000);
            if (!within.isEmpty() && answer.status() == 400 && answer.text().contains("answer_within")) {
                within = ""; // A server of 0.1.0 waits in one request.
            } else if (answer.status() != 202) {
                break;
            } else if (!"true".equals(answer.field("queued"))) {
                preferred++; // Its store does not answer.
            }
        }
        grant = answer.grant(ttlMs);
        // After a late answer, little of the validity is left.
        if (now() >= grant.renewAt()) renew(now() + ttlMs);
    }

    private void renew(long deadline) throws LockException, InterruptedException {
        var renewed = call("renew", ",\"ttl\":\"" + ttlMs + "ms\"", deadline, now()).grant(ttlMs);
        if (!Objects.equals(renewed.token(), token())) throw new LockLostException("its token changed");
        grant = renewed;
    }

    private void keep() {
        try {
            while (!lost.isDone()) {
                Thread.sleep(msUntil(grant.renewAt()));
                renew(grant.stopAt());
            }
        } catch (LockException | InterruptedException | RuntimeException error) {
            lose(String.valueOf(error.getMessage()));
        }
    }

    private void release(Thread renewer) {
        // Work that was interrupted releases too.
        var interrupted = Thread.interrupted();
        try {
            renewer.join();
            call("release", "", now() + CALL_MS, now());
        } catch (LockException error) {
            // The TTL frees the lock.
        } catch (InterruptedException again) {
            interrupted = true;
        }
        if (interrupted) Thread.currentThread().interrupt();
    }

    private Future<?> post(int server, String path, String body, long limitMs, BlockingQueue<Answer> answers) {
        var request = HttpRequest.newBuilder(URI.create(urls.get(server % urls.size()) + "/v1/" + path))
                .header("Content-Type", "application/json")
                .timeout(Duration.ofMillis(limitMs))
                .POST(HttpRequest.BodyPublishers.ofString(body));
        if (!BEARER.isEmpty()) request.header("Authorization", "Bearer " + BEARER);
        long sent = now();
        var copy = HTTP.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString());
        copy.whenComplete((response, error) -> answers.add(error == null
                ? new Answer(server, sent, response.statusCode(), response.body())
                : new Answer(server, sent, 0, error.toString())));
        return copy;
    }

    /** Reads both {@code http://A,B} and {@code http://A,http://B}. */
    private static List<String> servers(String list) throws LockException {
        var parts = Pattern.compile("([^/]*//)([^/]*)(.*)").matcher(list);
        var isShort = list.split("://", -1).length == 2 && parts.matches();
        var urls = new ArrayList<String>();
        for (var part : (isShort ? parts.group(2) : list).split(",", -1)) {
            var url = (isShort ? parts.group(1) + part.strip() + parts.group(3) : part).strip();
            if (!url.matches("https?://([\\w.-]+|\\[[\\w:.]+\\])(:\\d+)?(/[\\w.~%/-]*)?")) {
                // It leaves out the value, which may have a secret.
                throw new LockException("CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420");
            }
            urls.add(url.replaceAll("/+$", ""));
        }
        return urls;
    }

    private static String host() {
        try {
            return InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException error) {
            return System.getenv("HOSTNAME");
        }
    }

    private static String quote(String text) {
        return text == null ? "null" : '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    private static long now() {
        return System.nanoTime() / 1_000_000;
    }

    private static long msUntil(long time) {
        return Math.max(0, time - now());
    }

    private static String env(String name, String fallback) {
        var value = System.getenv(name);
        return value == null || value.isEmpty() ? fallback : value;
    }

    /** The demo. */
    public static void main(String[] args) throws Exception {
        long ttl = Long.parseLong(env("CERROJO_TTL_SECONDS", "30"));
        try {
            with(args.length > 0 ? args[0] : "report", env("CERROJO_LABEL", null), ttl, 60, lock -> {
                // Your work goes here.
                System.out.println("holding with token " + lock.token());
                var lines = new BufferedReader(new InputStreamReader(System.in));
                for (String line; (line = lines.readLine()) != null; ) {
                    lock.check();
                    System.out.println("wrote " + line + " with token " + lock.token());
                }
            });
        } catch (LockException error) {
            System.err.println("failed: " + error.getMessage());
            System.exit(1);
        }
    }
}
