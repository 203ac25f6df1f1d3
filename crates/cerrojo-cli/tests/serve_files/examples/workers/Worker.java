import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Imports the example, and works as scene.rs describes. */
final class Worker {
    private static String label;
    private static long stopMs;

    private static void say(String event) {
        System.out.print(label + " " + event + "\n");
    }

    private static void stop(Lock lock) {
        try {
            lock.check();
        } catch (Lock.LockException error) {
            say("stopping");
        }
        CompletableFuture.delayedExecutor(stopMs, TimeUnit.MILLISECONDS).execute(() -> say("stopped"));
    }

    private static void work(Lock lock) throws Exception {
        say("holding " + lock.token());
        lock.lost.thenRun(() -> stop(lock));
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            if (line.equals("await")) {
                lock.lost.thenRun(Thread.currentThread()::interrupt);
                Thread.sleep(Long.MAX_VALUE);
            }
            lock.check();
            say("wrote");
        }
        say("ended");
    }

    public static void main(String[] args) throws Exception {
        label = args[1];
        stopMs = Long.parseLong(args[4]);
        // The HTTP client is slow to start.
        Class.forName("Lock");
        say("started");
        try {
            Lock.with(args[0], label, Long.parseLong(args[2]), Long.parseLong(args[3]), Worker::work);
        } catch (Lock.LockException | InterruptedException error) {
            System.err.println(error);
            System.exit(error instanceof Lock.LockLostException ? 1 : error instanceof Lock.LockTakenException ? 75 : 2);
        }
    }
}
