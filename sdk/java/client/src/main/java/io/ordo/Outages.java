package io.ordo;

import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The {@linkplain OutageRule#standard standard rule}. */
final class Outages {
  private static final int CAUSES_MAX = 16;

  /** Types are named, so that the client needs neither their libraries nor their modules. */
  private static final Set<String> TYPES =
      Set.of(
          "java.net.SocketException",
          "java.net.SocketTimeoutException",
          "java.net.UnknownHostException",
          "java.net.http.HttpTimeoutException",
          "java.nio.channels.UnresolvedAddressException",
          "java.sql.SQLNonTransientConnectionException",
          "java.sql.SQLRecoverableException",
          "java.sql.SQLTransientException",
          "javax.net.ssl.SSLHandshakeException",
          "jakarta.persistence.LockTimeoutException",
          "jakarta.persistence.QueryTimeoutException",
          "com.mchange.v2.resourcepool.TimeoutException",
          "oracle.ucp.NoAvailableConnectionsException",
          "org.apache.hc.core5.http.ConnectionRequestTimeoutException",
          "org.apache.http.conn.ConnectTimeoutException",
          "org.apache.tomcat.jdbc.pool.PoolExhaustedException",
          "org.hibernate.exception.JDBCConnectionException",
          "org.springframework.dao.DataAccessResourceFailureException",
          "org.springframework.dao.PessimisticLockingFailureException",
          "org.springframework.dao.QueryTimeoutException",
          "org.springframework.dao.RecoverableDataAccessException",
          "org.springframework.transaction.CannotCreateTransactionException",
          "org.springframework.transaction.TransactionTimedOutException",
          "org.springframework.web.client.HttpClientErrorException$TooManyRequests",
          "org.springframework.web.client.HttpServerErrorException$BadGateway",
          "org.springframework.web.client.HttpServerErrorException$GatewayTimeout",
          "org.springframework.web.client.HttpServerErrorException$ServiceUnavailable");

  /** SQLSTATEs of bad values, violated constraints and values that are too large. */
  private static final List<String> DATA_STATES = List.of("21", "22", "23", "40002", "44", "54");

  private static final List<String> OUTAGE_STATES =
      List.of(
          "08", // connection
          "0A", // cached plan out of date
          "2200H", // sequence exhausted
          "25006", // read-only standby
          "25P03", // idle transaction ended
          "25P04", // transaction timeout
          "26", // no such prepared statement
          "28", // login
          "3D", // no such database
          "3F", // no such schema
          "40", // deadlock, serialization failure
          "42501", // privilege
          "42703", // no such column
          "42704", // no such type
          "42804", // column of another type
          "42883", // no such function
          "42P01", // no such table
          "42P05", // prepared statement of another client
          "42S02", // no such table, in MySQL and H2
          "42S22", // no such column, in the same
          "53", // resources
          "55", // lock timeout, object in use or not ready
          "57", // statement timeout, shutdown
          "58", // system error
          "HYT", // timeout
          "XX001", // damaged table
          "XX002"); // damaged index

  /** HikariCP and DBCP say this without an SQLSTATE. */
  private static final List<String> POOL_TEXTS =
      List.of("Connection is closed", "Cannot get a connection");

  /** Oracle's SQLSTATEs each cover hundreds of unrelated errors. */
  private static final Pattern ORACLE_STATE = Pattern.compile("6\\d000|42000|72000|99999");

  private static final List<Set<Integer>> ORACLE_CODES =
      List.of(
          // Sessions that were refused or ended.
          Set.of(18, 20, 28, 1012, 1017, 2391, 2396, 28000, 28001),
          // Locks, timeouts and conflicts.
          Set.of(51, 54, 60, 1013, 1555, 2049, 4020, 4021, 8177, 30006),
          // Objects that are missing or being changed, and privileges.
          Set.of(904, 942, 1031, 1502, 4061, 4063, 4065, 4068, 4098, 6508),
          // Startup, shutdown, failover and read-only databases.
          Set.of(1033, 1034, 1035, 1089, 1090, 1092, 1109, 16000, 25402, 25405, 25408),
          // Space and memory.
          Set.of(257, 1536, 1652, 1653, 1654, 1688, 1691, 4030, 4031, 30036),
          // The network and the listener.
          Set.of(3113, 3114, 3135, 12154, 12170, 12505, 12514, 12516, 12518, 12519, 12520),
          Set.of(12528, 12537, 12541, 12543, 12545, 12560, 12571, 17002, 17008, 17410));

  private Outages() {}

  static boolean isOutage(Throwable thrown) {
    boolean outage = false;
    Throwable cause = thrown;
    for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++, cause = cause.getCause()) {
      List<String> types =
          Stream.<Class<?>>iterate(cause.getClass(), Objects::nonNull, Class::getSuperclass)
              .map(Class::getName)
              .toList();
      outage |= types.stream().anyMatch(TYPES::contains);
      if (types.contains("java.sql.SQLException") && cause instanceof SQLException sql) {
        String state = Objects.toString(sql.getSQLState(), "");
        if (DATA_STATES.stream().anyMatch(state::startsWith) && !OUTAGE_STATES.contains(state)) {
          return false;
        }
        outage |= isOfDatabase(state, sql.getErrorCode(), Objects.toString(sql.getMessage(), ""));
      }
    }
    return outage;
  }

  private static boolean isOfDatabase(String state, int code, String text) {
    boolean isOracle = text.startsWith("ORA-") || ORACLE_STATE.matcher(state).matches();
    return OUTAGE_STATES.stream().anyMatch(state::startsWith)
        || (state.isEmpty() && POOL_TEXTS.stream().anyMatch(text::startsWith))
        || (isOracle && ORACLE_CODES.stream().anyMatch(codes -> codes.contains(code)));
  }
}
