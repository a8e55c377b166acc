package io.ordo.jdbc;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import javax.sql.DataSource;
import org.postgresql.ds.PGSimpleDataSource;

/** A proxy for PostgreSQL whose connections go silent for good, without being closed. */
final class FaultProxy implements AutoCloseable {
  /** The next request with this text is lost, or only its reply. */
  record Trap(String text, boolean arrives) {}

  private interface Work {
    void run() throws IOException;
  }

  final AtomicReference<Trap> trap = new AtomicReference<>();
  volatile boolean refusing;
  private final ServerSocket listener = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();

  FaultProxy(Postgres postgres) throws IOException {
    start(() -> {
      while (true) {
        Socket client = listener.accept();
        if (refusing) {
          client.close();
          continue;
        }
        Socket server = new Socket(listener.getInetAddress(), postgres.port());
        sockets.addAll(List.of(client, server));
        AtomicBoolean silent = new AtomicBoolean();
        start(() -> copy(client, server, silent, trap));
        start(() -> copy(server, client, silent, new AtomicReference<>()));
      }
    });
  }

  DataSource dataSource() {
    var source = new PGSimpleDataSource();
    source.setUrl(
        "jdbc:postgresql://127.0.0.1:"
            + listener.getLocalPort()
            + "/postgres?user=test&sslmode=disable");
    return source;
  }

  @Override
  public void close() throws IOException {
    listener.close();
    for (Socket socket : sockets) {
      socket.close();
    }
  }

  private static void copy(Socket from, Socket to, AtomicBoolean silent, AtomicReference<Trap> trap)
      throws IOException {
    to.setTcpNoDelay(true);
    byte[] bytes = new byte[65_536];
    try {
      for (int count; (count = from.getInputStream().read(bytes)) > 0 && !silent.get(); ) {
        Trap armed = trap.get();
        if (armed != null
            && new String(bytes, 0, count, ISO_8859_1).contains(armed.text())
            && trap.compareAndSet(armed, null)) {
          silent.set(true);
          if (!armed.arrives()) {
            return;
          }
        }
        to.getOutputStream().write(bytes, 0, count);
      }
    } finally {
      if (!silent.get()) {
        to.close();
      }
    }
  }

  private static void start(Work work) {
    new Thread(
            () -> {
              try {
                work.run();
              } catch (IOException expected) {
                // One of the sides has closed its socket.
              }
            })
        .start();
  }
}
