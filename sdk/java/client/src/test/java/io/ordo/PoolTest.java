package io.ordo;

import static io.ordo.FakeNode.take;
import static org.assertj.core.api.Assertions.assertThat;

import com.google.common.util.concurrent.Uninterruptibles;
import java.util.Collections;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(300)
class PoolTest {
  @Test
  void blockingTasksGetThreadsUpToTheLimitWhichEndAfterAShutdown() throws InterruptedException {
    Pool pool = new Pool("test", 20);
    CountDownLatch blocked = new CountDownLatch(20);
    BlockingQueue<Thread> ran = new LinkedBlockingQueue<>();
    Runnable task =
        () -> {
          blocked.countDown();
          Uninterruptibles.awaitUninterruptibly(blocked);
          ran.add(Thread.currentThread());
        };
    pool.executeAll(Collections.nCopies(1000, task));
    Set<Thread> threads = new HashSet<>();
    for (int n = 0; n < 1000; n++) {
      threads.add(take(ran));
    }
    assertThat(threads).hasSize(20);

    pool.shutdown();
    for (Thread thread : threads) {
      thread.join();
    }
  }

  @Test
  void aTaskLeavesNeitherAnExceptionNorAnInterruptToTheNext() {
    Pool pool = new Pool("test", 1);
    BlockingQueue<Boolean> interrupted = new LinkedBlockingQueue<>();
    pool.execute(() -> {
      Thread.currentThread().interrupt();
      throw new IllegalStateException();
    });
    pool.execute(() -> interrupted.add(Thread.currentThread().isInterrupted()));
    pool.shutdown();
    assertThat(take(interrupted)).isFalse();
  }
}
