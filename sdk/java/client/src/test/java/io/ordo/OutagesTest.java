package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.net.ConnectException;
import java.sql.SQLException;
import java.sql.SQLRecoverableException;
import java.sql.SQLTransactionRollbackException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import org.junit.jupiter.api.Test;

class OutagesTest {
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
                new SQLTransactionRollbackException("", "40002"),
                new SQLException("ORA-12899", "72000", 12899),
                new SQLException("another vendor", "HY000", 54)))
        .noneMatch(OutageRule.standard()::isOutage);
  }
}
