package io.ordo.jdbc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.ordo.Answer;
import java.lang.management.ManagementFactory;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.sql.DataSource;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.postgresql.PGStatement;

/** Aborts transactions of a pool whose {@code abort} blocks and leaves the connection working. */
@Timeout(300)
class TransactionTest {
  private final List<String> calls = new CopyOnWriteArrayList<>();
  private final CompletableFuture<Void> abortBegan = new CompletableFuture<>();
  private final CompletableFuture<Void> abortMayEnd = new CompletableFuture<>();

  @AfterEach
  void endAbort() {
    abortMayEnd.complete(null);
  }

  @Test
  void nothingReachesTheDatabaseAfterAnAbort() throws Exception {
    abortMayEnd.complete(null);
    try (Transaction transaction = begin(fake(DataSource.class))) {
      transaction.handle(
          (connection, delivery) -> {
            PreparedStatement prepared = connection.prepareStatement("");
            ResultSet rows = prepared.executeQuery();
            Connection ofStatement = prepared.getConnection();
            transaction.abort();
            abortBegan.get();
            calls.clear();
            assertRefused(connection::createStatement);
            assertRefused(ofStatement::createStatement);
            assertRefused(prepared::executeUpdate);
            assertRefused(rows::updateRow);
            prepared.close();
            return Answer.ack();
          },
          null);
      assertRefused(() -> transaction.execute(""));
      assertRefused(transaction::commit);
      assertThat(calls).isEmpty();
    }
  }

  @Test
  void anAbortThatBlocksHoldsUpOnlyTheReturnOfTheConnection() throws Exception {
    Transaction transaction = begin(fake(DataSource.class));
    Thread aborting = new Thread(transaction::abort);
    aborting.start();
    abortBegan.get();
    Thread closing = new Thread(transaction::close);
    closing.start();
    await().forever().until(() -> !closing.isAlive() || waitsFor(closing, aborting));
    assertThat(closing.isAlive()).as("close waits for the abort").isFalse();
    aborting.join();
    assertThat(calls).doesNotContain("close");

    abortMayEnd.complete(null);
    await().forever().until(() -> calls.contains("close"));
    assertThat(calls).endsWith("abort", "rollback", "close");
  }

  @Test
  void aHandlerCanUseTheDriversInterfaces() throws Exception {
    try (Transaction transaction = begin(fake(DataSource.class))) {
      transaction.handle(
          (connection, delivery) -> {
            PreparedStatement prepared = connection.prepareStatement("");
            ((PGStatement) prepared).setPrepareThreshold(1);
            assertThat(prepared.executeQuery().getStatement()).isSameAs(prepared);
            assertThat(connection.unwrap(Connection.class)).isInstanceOf(PGStatement.class);
            return Answer.ack();
          },
          null);
    }
    assertThat(calls).contains("setPrepareThreshold");
  }

  /** Begins a transaction whose time limits never pass. */
  static Transaction begin(DataSource source) throws SQLException {
    return new Transaction(
        new Database(source, new CircuitBreaker(), Duration.ofHours(1), Duration.ofHours(1), true));
  }

  static void assertRefused(ThrowingCallable call) {
    assertThatThrownBy(call)
        .isInstanceOfSatisfying(
            SQLException.class, e -> assertThat(e.getSQLState()).startsWith("08"));
  }

  private static boolean waitsFor(Thread waiting, Thread owner) {
    var info = ManagementFactory.getThreadMXBean().getThreadInfo(waiting.threadId());
    return info != null
        && info.getLockOwnerId() == owner.threadId()
        && owner.getState() == Thread.State.WAITING;
  }

  private <T> T fake(Class<T> type) {
    return type.cast(fake(type, null));
  }

  /** Records each call. Every fake also has an interface of a driver. */
  private Object fake(Class<?> type, Object parent) {
    InvocationHandler recorder =
        (proxy, method, arguments) -> {
          calls.add(method.getName());
          return switch (method.getName()) {
            case "abort" -> {
              abortBegan.complete(null);
              yield abortMayEnd.get();
            }
            case "unwrap" -> proxy;
            case "getStatement" -> parent;
            case "getConnection", "createStatement", "prepareStatement", "executeQuery" ->
                fake(method.getReturnType(), proxy);
            case "getAutoCommit", "execute", "isWrapperFor" -> false;
            case "executeUpdate", "getUpdateCount" -> 0;
            default -> null;
          };
        };
    return Proxy.newProxyInstance(
        getClass().getClassLoader(), new Class<?>[] {type, PGStatement.class}, recorder);
  }
}
