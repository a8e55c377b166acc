package io.ordo;

import java.net.SocketTimeoutException;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The {@linkplain OutageRule#standard standard rule}. */
final class Outages {
  private static final int CAUSES_MAX = 16;

  /**
   * Exceptions that say that there was no connection to send on. Types are named, so that the
   * client needs neither their libraries nor their modules.
   */
  private static final Set<String> UNCONNECTED_TYPES =
      Set.of(
          "java.net.ConnectException",
          "java.net.NoRouteToHostException",
          "java.net.UnknownHostException",
          "java.net.http.HttpConnectTimeoutException",
          "java.nio.channels.UnresolvedAddressException",
          "javax.net.ssl.SSLHandshakeException",
          "com.mchange.v2.resourcepool.TimeoutException",
          "oracle.ucp.NoAvailableConnectionsException",
          "org.apache.hc.client5.http.ConnectTimeoutException",
          "org.apache.hc.core5.http.ConnectionRequestTimeoutException",
          "org.apache.http.conn.ConnectTimeoutException",
          "org.apache.tomcat.jdbc.pool.PoolExhaustedException",
          "org.springframework.jdbc.CannotGetJdbcConnectionException",
          "org.springframework.transaction.CannotCreateTransactionException");

  private static final Set<String> NETWORK_TYPES =
      Set.of(
          "java.net.SocketException",
          "java.net.SocketTimeoutException",
          "java.net.http.HttpTimeoutException",
          "java.util.concurrent.TimeoutException",
          "io.netty.handler.timeout.TimeoutException",
          "org.springframework.web.client.HttpClientErrorException$TooManyRequests",
          "org.springframework.web.client.HttpServerErrorException$BadGateway",
          "org.springframework.web.client.HttpServerErrorException$GatewayTimeout",
          "org.springframework.web.client.HttpServerErrorException$ServiceUnavailable");

  /**
   * These count only without a precise SQLSTATE. MariaDB's driver throws a transient connection
   * exception for any state that it does not know, such as a trigger's 45000, and frameworks choose
   * their type by the driver's.
   */
  private static final Set<String> DATABASE_TYPES =
      Set.of(
          "java.sql.SQLNonTransientConnectionException",
          "java.sql.SQLRecoverableException",
          "java.sql.SQLTransientException",
          "jakarta.persistence.LockTimeoutException",
          "jakarta.persistence.QueryTimeoutException",
          "org.hibernate.exception.JDBCConnectionException",
          "org.springframework.dao.DataAccessResourceFailureException",
          "org.springframework.dao.PessimisticLockingFailureException",
          "org.springframework.dao.QueryTimeoutException",
          "org.springframework.dao.RecoverableDataAccessException",
          "org.springframework.transaction.TransactionTimedOutException");

  /** No SQLSTATE, or the general ones of ODBC and SQL Server. */
  private static final Pattern VAGUE_STATE = Pattern.compile("|(HY|S0|S1).*");

  /** SQLSTATEs of a connection or login that was refused. */
  private static final List<String> UNCONNECTED_STATES = List.of("08001", "08004", "28", "3D");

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
          "70100", // statement interrupted, in MySQL and MariaDB
          "90020", // database in use, in H2
          "90067", // connection broken, in H2
          "90098", // database closed, in H2
          "90121", // shutdown, in H2
          "HYT", // timeout
          "XCL52", // statement timeout, in Derby
          "XX001", // damaged table
          "XX002"); // damaged index

  /**
   * HikariCP and DBCP have no connection. Their SQLSTATE, if any, is that of an earlier failure.
   */
  private static final Pattern POOL_TEXT =
      Pattern.compile("Cannot get a connection|[\\w .-]+ - Connection is not available, request");

  /** MySQL and MariaDB have only general SQLSTATEs for these. */
  private static final Map<String, Set<Integer>> MYSQL_CODES =
      Map.of(
          // A write conflict, a full disk or table, a lock timeout, and read-only servers.
          "HY000", Set.of(1020, 1021, 1114, 1205, 1290, 1836),
          // A missing privilege, database or function, and a user's limits.
          "42000", Set.of(1044, 1049, 1142, 1143, 1226, 1305));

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

  /** Oracle's code for any rollback at a commit, including one that a remote database causes. */
  private static final int ORACLE_ROLLED_BACK = 2091;

  /** The errors of unique, not-null, check and foreign key constraints, in any language. */
  private static final Pattern ORACLE_CONSTRAINT =
      Pattern.compile("ORA-(00001|0140[07]|0229[012])\\b");

  private static final Pattern WELL_FORMED_STATE = Pattern.compile("[0-9A-Z]{5}");

  private Outages() {}

  static boolean isOutage(Throwable thrown) {
    boolean outage = false;
    boolean hasDatabaseType = false;
    boolean hasPreciseState = false;
    for (Throwable cause : causes(thrown)) {
      outage |= isUnconnected(cause) || hasType(cause, NETWORK_TYPES);
      hasDatabaseType |= hasType(cause, DATABASE_TYPES);
      if (isSql(cause) && cause instanceof SQLException sql) {
        String state = Objects.toString(sql.getSQLState(), "");
        if (isOfData(state, sql)) {
          return false;
        }
        outage |= isOfDatabase(state, sql.getErrorCode(), textOf(cause));
        hasPreciseState |=
            !VAGUE_STATE.matcher(state).matches() && !textOf(cause).startsWith("ORA-");
      }
    }
    return outage || (hasDatabaseType && !hasPreciseState);
  }

  /** Returns false only if the exception shows that the handler got no connection. */
  static boolean mayHaveSent(Throwable thrown) {
    return causes(thrown).stream().noneMatch(Outages::isUnconnected);
  }

  /** Returns the first well-formed SQLSTATE of the causes. Unlike a text, it quotes no values. */
  static Optional<String> sqlState(Throwable thrown) {
    return causes(thrown).stream()
        .filter(Outages::isSql)
        .map(cause -> Objects.toString(((SQLException) cause).getSQLState(), ""))
        .filter(WELL_FORMED_STATE.asMatchPredicate())
        .findFirst();
  }

  private static boolean isUnconnected(Throwable cause) {
    if (hasType(cause, UNCONNECTED_TYPES)) {
      return true;
    }
    if (isSql(cause) && cause instanceof SQLException sql) {
      String state = Objects.toString(sql.getSQLState(), "");
      return UNCONNECTED_STATES.stream().anyMatch(state::startsWith)
          || POOL_TEXT.matcher(textOf(cause)).lookingAt();
    }
    return cause instanceof SocketTimeoutException
        && textOf(cause).equalsIgnoreCase("connect timed out");
  }

  private static boolean isOfData(String state, SQLException sql) {
    return (DATA_STATES.stream().anyMatch(state::startsWith) && !OUTAGE_STATES.contains(state))
        || (state.equals("40000")
            && sql.getErrorCode() == ORACLE_ROLLED_BACK
            && causes(sql).stream().map(Outages::textOf).anyMatch(ORACLE_CONSTRAINT.asPredicate()));
  }

  private static boolean isOfDatabase(String state, int code, String text) {
    boolean isOracle = text.startsWith("ORA-") || ORACLE_STATE.matcher(state).matches();
    return OUTAGE_STATES.stream().anyMatch(state::startsWith)
        || (state.isEmpty() && text.startsWith("Connection is closed")) // HikariCP
        || (!text.startsWith("ORA-") && MYSQL_CODES.getOrDefault(state, Set.of()).contains(code))
        || (isOracle && ORACLE_CODES.stream().anyMatch(codes -> codes.contains(code)));
  }

  private static List<Throwable> causes(Throwable thrown) {
    return Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
  }

  /** Comes before any use of the class, which a runtime without java.sql lacks. */
  private static boolean isSql(Throwable cause) {
    return hasType(cause, Set.of("java.sql.SQLException"));
  }

  private static boolean hasType(Throwable cause, Set<String> names) {
    return Stream.<Class<?>>iterate(cause.getClass(), Objects::nonNull, Class::getSuperclass)
        .anyMatch(type -> names.contains(type.getName()));
  }

  private static String textOf(Throwable cause) {
    return Objects.toString(cause.getMessage(), "");
  }
}
