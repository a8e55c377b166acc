package io.ordo.bridge;

import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.Ownership;
import io.ordo.admin.StageConfig;
import io.ordo.bridge.Config.Receive;
import io.ordo.bridge.RouteStatus.Counter;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * Copies forwarded messages to their shadow interfaces. It has a thread and a bounded buffer of its
 * own, and leaves out a copy rather than make the route wait.
 */
final class Shadows implements AutoCloseable {
  /** The start of the names of a shadow interface's stages and destinations. */
  private static final String NAME_PREFIX = "shadow-";

  private static final int BUFFER_BYTES = 32 << 20;

  /** Counted for each copy in addition to its payload. */
  private static final int COPY_BYTES = 1024;

  private static final int CHECKED_MAX = 250_000;
  private static final Duration CLOSE_WAIT = Duration.ofSeconds(1);

  /** The message is null if Ordo cannot take it. */
  private record Copy(String shadow, Inbound inbound) {}

  private record Checked(long configVersion, boolean safe) {}

  private final Receive route;
  private final OrdoClient client;
  private final Activation activation;
  private final RouteStatus status;
  private final Producer producer;
  private final ExecutorService thread = Executors.newSingleThreadExecutor();
  private final Map<UUID, Checked> checked = new HashMap<>();
  private List<Copy> buffer = new ArrayList<>();
  private long bufferBytes;
  private boolean failing;

  Shadows(Receive route, OrdoClient client, Activation activation, RouteStatus status) {
    this.route = route;
    this.client = client;
    this.activation = activation;
    this.status = status;
    producer =
        client
            .producer()
            .onRefusal(Producer.OnRefusal.GIVE_UP)
            .queueBytesMax(BUFFER_BYTES)
            .closeTimeout(CLOSE_WAIT)
            .guard(activation::mayBegin)
            .start();
  }

  /** Takes the forwards of a committed transaction. */
  synchronized void copy(List<Received> forwards) {
    boolean wasEmpty = buffer.isEmpty();
    for (Received received : forwards) {
      String shadow = route.shadowPrefix() + received.interfaceName;
      if (received.interfaceName == null || !ConfigReader.ORDO_NAME.matcher(shadow).matches()) {
        continue;
      }
      int bytes = COPY_BYTES + (received.inbound == null ? 0 : received.inbound.payloadBytes());
      if (bufferBytes + bytes > BUFFER_BYTES) {
        status.add(Counter.SHADOW_OMITTED, 1);
      } else {
        bufferBytes += bytes;
        buffer.add(new Copy(shadow, received.inbound));
      }
    }
    if (wasEmpty && !buffer.isEmpty()) {
      thread.execute(this::sendBuffer);
    }
  }

  /** Gives the remaining copies a moment, unless the activation has ended. */
  @Override
  public void close() {
    thread.shutdown();
    try {
      if (!activation.hasEnded()
          && thread.awaitTermination(CLOSE_WAIT.toMillis(), TimeUnit.MILLISECONDS)) {
        producer.close();
      }
    } catch (OrdoException e) {
      Log.debug("shadow copies were left out: " + e.getMessage());
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      producer.abort();
      thread.shutdownNow();
      status.add(Counter.SHADOW_OMITTED, takeBuffer().size());
    }
  }

  private synchronized List<Copy> takeBuffer() {
    List<Copy> taken = buffer;
    buffer = new ArrayList<>();
    bufferBytes = 0;
    return taken;
  }

  private void sendBuffer() {
    List<Copy> copies = takeBuffer();
    int done = 0;
    try {
      Map<String, List<Message>> names = new HashMap<>();
      copies.forEach(copy -> names.put(copy.shadow(), List.of()));
      Map<String, Ownership> shadows = Owners.read(client.admin(), names).interfaces();
      for (Copy copy : copies) {
        Ownership shadow = shadows.get(copy.shadow());
        if (shadow != null) {
          send(copy, shadow);
        }
        done++;
      }
      failing = false;
    } catch (OrdoException | IllegalStateException e) {
      status.add(Counter.SHADOW_OMITTED, copies.size() - done);
      if (!failing) {
        Log.warn("route " + route.name() + ": shadow copies are left out: " + e.getMessage());
      }
      failing = true;
    }
  }

  private void send(Copy copy, Ownership shadow) {
    if (!isSafe(copy.shadow(), shadow) || !shadow.accepting() || copy.inbound() == null) {
      status.add(Counter.SHADOW_OMITTED, 1);
      return;
    }
    var _ =
        producer
            .sendAsync(copy.shadow(), copy.inbound().message())
            .whenComplete((accepted, failure) ->
                status.add(failure == null ? Counter.SHADOW_COPIES : Counter.SHADOW_OMITTED, 1));
  }

  /** Reads an interface once for each version of its configuration. */
  private boolean isSafe(String name, Ownership shadow) {
    Checked last = checked.get(shadow.id());
    if (last == null || last.configVersion() < shadow.configVersion()) {
      Optional<InterfaceInfo> found = client.admin().findInterface(name);
      if (found.isEmpty()) {
        return false;
      }
      Optional<String> live = liveName(found.get().config());
      live.ifPresent(part ->
          Log.warn(
              "route %s: %s gets no copies, because its %s could be served by a live application; the name must start with %s"
                  .formatted(route.name(), name, part, NAME_PREFIX)));
      if (checked.size() >= CHECKED_MAX) {
        checked.clear();
      }
      last = new Checked(found.get().configVersion(), live.isEmpty());
      checked.put(found.get().id(), last);
    }
    return last.safe();
  }

  /** Workers and wildcard routes select by these names, whatever the interface is called. */
  private static Optional<String> liveName(InterfaceConfig config) {
    return Stream.concat(
            live("stage ", config.stages().stream().map(StageConfig::name)),
            live("destination ", config.destinations().stream().map(DestinationConfig::name)))
        .findFirst();
  }

  private static Stream<String> live(String kind, Stream<String> names) {
    return names.filter(name -> !name.startsWith(NAME_PREFIX)).map(name -> kind + name);
  }
}
