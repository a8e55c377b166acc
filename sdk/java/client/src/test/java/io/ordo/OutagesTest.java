package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpTimeoutException;
import java.sql.SQLException;
import java.sql.SQLRecoverableException;
import java.sql.SQLTimeoutException;
import java.sql.SQLTransactionRollbackException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;

class OutagesTest {
  private static final String POOL_TIMEOUT =
      "HikariPool-1 - Connection is not available, request timed out after 30000ms";

  @Test
  void aFutureThatTimedOutIsAnOutageAndMayHaveSent() {
    Throwable thrown = new IllegalStateException(new TimeoutException());
    assertThat(Outages.isOutage(thrown)).isTrue();
    assertThat(Outages.mayHaveSent(thrown)).isTrue();
  }

  @Test
  void aMessageMayHaveBeenSentUnlessThereWasNoConnection() {
    assertThat(
            List.<Throwable>of(
                new IllegalStateException(new SocketTimeoutException("Read timed out")),
                new HttpTimeoutException("request timed out"),
                new SocketException("Connection reset"),
                new SQLException("", "08006"),
                new IllegalStateException("an outage by the user's rule")))
        .allMatch(Outages::mayHaveSent);
    assertThat(
            List.<Throwable>of(
                new IOException(new ConnectException()),
                new SocketTimeoutException("Connect timed out"),
                new HttpConnectTimeoutException(""),
                new SQLException("", "08001"),
                new SQLTransientConnectionException(POOL_TIMEOUT)))
        .noneMatch(Outages::mayHaveSent);
  }

  @Test
  void onlyWhatAnyMessageWouldGetIsAnOutage() {
    assertThat(
            List.<Throwable>of(
                new IllegalStateException(new IOException(new ConnectException())),
                new SQLTransientConnectionException(),
                new SQLRecoverableException(),
                new SQLException("Connection is closed"),
                new SQLException("", "57014"),
                new SQLException("", "2200H"),
                new SQLException("", "XX002"),
                new SQLTimeoutException("", "70100", 1969),
                new SQLTimeoutException("", "HY008"),
                new SQLException("", "HY000", 1205),
                new SQLException("", "HY000", 1020),
                new SQLTransactionRollbackException("ORA-02091", "40000", 2091),
                new SQLTransactionRollbackException("ORA-02091: x\nORA-02063: y", "40000", 2091),
                new SQLTransactionRollbackException("ORA-02092", "40000", 2092),
                new SQLTransientConnectionException(POOL_TIMEOUT, "42000"),
                new SQLRecoverableException("ORA-17447", "99999", 17447),
                new SQLException("ORA-00054", "61000", 54),
                new SQLException("ORA-00942", "42000", 942)))
        .allMatch(OutageRule.standard()::isOutage);
    Exception circle = new Exception();
    circle.initCause(new Exception(circle));
    assertThat(
            List.<Throwable>of(
                circle,
                new IOException(),
                new SQLException(),
                new SQLException("", "23505"),
                new SQLTransientConnectionException("", "45000", 1644),
                new SQLTransientConnectionException("(conn=3) " + POOL_TIMEOUT, "99001", 1644),
                new SQLRecoverableException(new SQLTransientConnectionException("", "01000", 1265)),
                new SQLTransactionRollbackException("", "40002"),
                new SQLTransactionRollbackException("ORA-02091: x\nORA-00001: y", "40000", 2091),
                new SQLException("ORA-02091", "40000", 2091, new SQLException("ORA-02291: y")),
                new SQLException("ORA-12899", "72000", 12899),
                new SQLException("another vendor", "HY000", 54)))
        .noneMatch(OutageRule.standard()::isOutage);
  }
}
