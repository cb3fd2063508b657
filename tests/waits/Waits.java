import java.net.ServerSocket;
import java.net.SocketTimeoutException;
import java.nio.channels.Selector;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/** Waits in each of Java's ways at once, and prints the times as waits.c does. */
public final class Waits {
    private static final int MILLIS = 2000;

    private interface Wait {
        void run() throws Exception;
    }

    public static void main(String[] arguments) {
        measure("sleep", () -> Thread.sleep(MILLIS));
        measure("park", () -> new Semaphore(0).tryAcquire(MILLIS, TimeUnit.MILLISECONDS));
        measure("selector", () -> Selector.open().select(MILLIS));
        measure("child", () -> new ProcessBuilder("sleep", "2").start().waitFor());
        measure("monitor", () -> {
            var monitor = new Object();
            synchronized (monitor) {
                monitor.wait(MILLIS);
            }
        });
        measure("wall-deadline", () -> {
            var lock = new ReentrantLock();
            lock.lock();
            lock.newCondition().awaitUntil(new java.util.Date(System.currentTimeMillis() + MILLIS));
        });
        measure("scheduler", () -> {
            var scheduler = Executors.newScheduledThreadPool(1);
            scheduler.schedule(scheduler::shutdown, MILLIS, TimeUnit.MILLISECONDS).get();
        });
        measure("socket", () -> {
            try (var socket = new ServerSocket(0)) {
                socket.setSoTimeout(MILLIS);
                socket.accept();
            } catch (SocketTimeoutException expected) {
                // Nothing connects.
            }
        });
    }

    private static void measure(String name, Wait wait) {
        new Thread(() -> {
            try {
                double real = uptime();
                long own = System.nanoTime();
                wait.run();
                double passed = (System.nanoTime() - own) / 1e9;
                real = uptime() - real;
                System.out.println("wait java-" + name + " " + passed + " " + real);
            } catch (Exception error) {
                error.printStackTrace();
            }
        }).start();
    }

    private static double uptime() throws Exception {
        return Double.parseDouble(Files.readString(Path.of("/proc/uptime")).split(" ")[0]);
    }
}
