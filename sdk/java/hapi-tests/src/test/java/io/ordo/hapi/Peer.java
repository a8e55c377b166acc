package io.ordo.hapi;

import ca.uhn.hl7v2.DefaultHapiContext;
import ca.uhn.hl7v2.HL7Exception;
import ca.uhn.hl7v2.HapiContext;
import ca.uhn.hl7v2.app.Connection;
import ca.uhn.hl7v2.app.HL7Service;
import ca.uhn.hl7v2.llp.MinLowerLayerProtocol;
import ca.uhn.hl7v2.model.Message;
import ca.uhn.hl7v2.protocol.MetadataKeys;
import ca.uhn.hl7v2.protocol.ReceivingApplication;
import ca.uhn.hl7v2.util.StandardSocketFactory;
import ca.uhn.hl7v2.util.idgenerator.InMemoryIDGenerator;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketAddress;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/** HAPI with its default validation, as a sender or as a laboratory. */
final class Peer implements AutoCloseable {
  /** What the laboratory does with a message. */
  interface Application {
    Message respond(Message message) throws HL7Exception, IOException;
  }

  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final HapiContext context = new DefaultHapiContext(threads);
  private final List<String> received = new CopyOnWriteArrayList<>();
  private final SSLContext tls;
  private Listener listener;
  private HL7Service service;
  private Connection connection;

  /** Uses plaintext if {@code tls} is null. */
  Peer(SSLContext tls) {
    this.tls = tls;
    // The default generator writes a file into the working directory.
    context.getParserConfiguration().setIdGenerator(new InMemoryIDGenerator());
    context.setLowerLayerProtocol(new MinLowerLayerProtocol(/* respectMSH18= */ true));
    context.setSocketFactory(new Sockets());
  }

  /** Starts the laboratory, and returns its port. */
  int serve(Application application) throws IOException, InterruptedException {
    listener = new Listener();
    service = context.newServer(listener.getLocalPort(), tls != null);
    service.registerApplication(
        new ReceivingApplication<Message>() {
          @Override
          public Message processMessage(Message message, Map<String, Object> metadata)
              throws HL7Exception {
            received.add((String) metadata.get(MetadataKeys.IN_RAW_MESSAGE));
            try {
              return application.respond(message);
            } catch (IOException e) {
              throw new HL7Exception(e);
            }
          }

          @Override
          public boolean canProcess(Message message) {
            return true;
          }
        });
    service.startAndWait();
    return listener.getLocalPort();
  }

  /** The text of every message that the laboratory has received. */
  List<String> received() {
    return received;
  }

  /** Sends a message on the sender's one connection, and returns the parsed reply. */
  Message send(int port, String text) throws Exception {
    if (connection == null) {
      connection = context.newClient("127.0.0.1", port, tls != null);
      connection.getInitiator().setTimeout(2, TimeUnit.MINUTES);
    }
    return connection.getInitiator().sendAndReceive(context.getPipeParser().parse(text));
  }

  @Override
  public void close() throws IOException {
    if (connection != null) {
      connection.close();
    }
    if (service != null) {
      service.stop();
      listener.close();
    }
    threads.shutdownNow();
  }

  private final class Sockets extends StandardSocketFactory {
    @Override
    public Socket createTlsSocket() throws IOException {
      return tls.getSocketFactory().createSocket();
    }

    @Override
    public ServerSocket createServerSocket() {
      return listener;
    }

    @Override
    public ServerSocket createTlsServerSocket() {
      return listener;
    }
  }

  /** Bound to a free loopback port beforehand, because HAPI would bind to all addresses. */
  private final class Listener extends ServerSocket {
    Listener() throws IOException {
      super(0, 0, InetAddress.getLoopbackAddress());
    }

    @Override
    public void bind(SocketAddress ignored) {}

    @Override
    public Socket accept() throws IOException {
      Socket socket = super.accept();
      if (tls == null) {
        return socket;
      }
      SSLSocket secured = (SSLSocket) tls.getSocketFactory().createSocket(socket, null, true);
      secured.setNeedClientAuth(true);
      return secured;
    }
  }
}
