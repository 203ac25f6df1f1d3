// Holds a lock of `cerrojo serve` while it works. Needs Java 17. See docs/server/examples.md.

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;

/** Pass {@link #token} to the resource. Call {@link #check} before each step, or attach an action to {@link #lost}. */
public final class Lock {
    private static final String SERVER = env("CERROJO_URL", "http://127.0.0.1:7420").replaceAll("/+$", "");
    private static final String BEARER = env("CERROJO_BEARER", "");
    // 502 comes from a load balancer whose server gave no answer.
    private static final Set<Integer> RETRY = Set.of(429, 502, 503, 504);
    private static final long CALL_MS = 5000;
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** The lock was not granted, or is lost. */
    public static final class LockException extends Exception {
        private static final long serialVersionUID = 1;

        LockException(String message) {
            super(message);
        }
    }

    public interface Work {
        void run(Lock lock) throws Exception;
    }

    private record Answer(String json, long sent) {
        /** A grant is flat and its values need no escapes, so this stands in for a JSON library. */
        String field(String name) {
            var found = Pattern.compile("\"" + name + "\"\\s*:\\s*\"?([0-9a-fA-F]+)").matcher(json);
            return found.find() ? found.group(1) : null;
        }

        long validUntil() {
            return sent + Long.parseLong(field("waited_ms")) + Long.parseLong(field("valid_for_ms"));
        }

        long renewAt() {
            return validUntil() - Long.parseLong(field("valid_for_ms")) * 2 / 3;
        }
    }

    /** Completes with the reason of a loss. */
    public final CompletableFuture<String> lost = new CompletableFuture<>();

    private final String name;
    private final long ttlMs;
    private String owner;
    private volatile Answer grant;

    private Lock(String name, long ttlMs) {
        var id = new byte[16];
        new SecureRandom().nextBytes(id);
        this.owner = HexFormat.of().formatHex(id);
        this.name = name;
        this.ttlMs = ttlMs;
    }

    /** Holds the lock while the work runs. Throws unless the lock was held throughout. */
    public static void with(String name, long ttlSeconds, long waitSeconds, Work work) throws Exception {
        var lock = new Lock(name, ttlSeconds * 1000);
        var keeper = new Thread(lock::keep, "keeper of " + name);
        keeper.setDaemon(true);
        try {
            lock.acquire(waitSeconds * 1000);
            keeper.start();
            lock.check();
            work.run(lock);
            lock.check();
        } finally {
            keeper.interrupt();
            // Also after a failed acquire: a request without an answer may have been granted.
            lock.release(keeper);
        }
    }

    /** A decimal number, or null on an approximate store. */
    public String token() {
        return grant.field("token");
    }

    public void check() throws LockException {
        // It reads the clock itself: after a pause of the process, it may run before the keeper.
        if (now() >= grant.validUntil()) lose("its validity ended");
        if (lost.isDone()) throw new LockException("the lock is lost");
    }

    private void lose(String reason) {
        if (lost.complete(reason)) System.err.println("lost the lock: " + reason);
    }

    private void acquire(long waitMs) throws LockException, InterruptedException {
        var more = ",\"ttl\":\"" + ttlMs + "ms\",\"wait\":\"" + waitMs + "ms\"";
        grant = call("acquire", more, now() + waitMs + CALL_MS, waitMs + CALL_MS);
        owner = grant.field("owner");
        // After a long wait or a late answer, little of the validity is left.
        if (now() >= grant.renewAt()) renew(now() + ttlMs);
    }

    private void renew(long deadline) throws LockException, InterruptedException {
        var renewed = call("renew", ",\"ttl\":\"" + ttlMs + "ms\"", deadline, ttlMs / 6);
        if (!Objects.equals(renewed.field("token"), token())) throw new LockException("its token changed");
        grant = renewed;
    }

    private void keep() {
        try {
            while (!lost.isDone()) {
                Thread.sleep(Math.max(0, grant.renewAt() - now()));
                renew(grant.validUntil());
            }
        } catch (InterruptedException stopped) {
            // The work has ended.
        } catch (LockException | RuntimeException error) {
            lose(String.valueOf(error.getMessage()));
        }
    }

    private void release(Thread keeper) {
        // Work that was interrupted releases too.
        var interrupted = Thread.interrupted();
        try {
            keeper.join();
            call("release", "", now() + CALL_MS, CALL_MS);
        } catch (LockException error) {
            // The lock was not ours, or the TTL frees it.
        } catch (InterruptedException again) {
            interrupted = true;
        }
        if (interrupted) Thread.currentThread().interrupt();
    }

    /** Repeats a request until the deadline. {@code more} has its fields beside the name and the owner. */
    private Answer call(String path, String more, long deadline, long limitMs)
            throws LockException, InterruptedException {
        var escaped = name.replace("\\", "\\\\").replace("\"", "\\\"");
        var body = "{\"name\":\"" + escaped + "\",\"owner\":\"" + owner + "\"" + more + "}";
        var request = HttpRequest.newBuilder(URI.create(SERVER + "/v1/" + path))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(body));
        if (!BEARER.isEmpty()) request.header("Authorization", "Bearer " + BEARER);
        for (long sent = now(); sent < deadline; sent = now()) {
            long pauseMs = ThreadLocalRandom.current().nextLong(100, 500);
            // The request's own timeout would not cover the body of the answer.
            var pending = HTTP.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString());
            try {
                var answer = pending.get(Math.min(limitMs, deadline - sent), MILLISECONDS);
                int status = answer.statusCode();
                if (status == 200) return new Answer(answer.body(), sent);
                if (!RETRY.contains(status)) throw new LockException(path + ": " + status + " " + answer.body());
                var seconds = answer.headers().firstValue("Retry-After").filter(text -> text.matches("\\d{1,9}"));
                pauseMs += 1000 * Long.parseLong(seconds.orElse("0"));
                System.err.println("retrying " + path + ": " + status);
            } catch (ExecutionException | TimeoutException error) {
                System.err.println("retrying " + path + ": " + error);
            } finally {
                pending.cancel(true);
            }
            Thread.sleep(Math.max(0, Math.min(pauseMs, deadline - now())));
        }
        throw new LockException(path + ": no answer in time");
    }

    private static long now() {
        return System.nanoTime() / 1_000_000;
    }

    private static String env(String name, String fallback) {
        return System.getenv().getOrDefault(name, fallback);
    }

    public static void main(String[] args) throws Exception {
        try {
            with(args.length > 0 ? args[0] : "report", Long.parseLong(env("CERROJO_TTL_SECONDS", "30")), 60, lock -> {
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
