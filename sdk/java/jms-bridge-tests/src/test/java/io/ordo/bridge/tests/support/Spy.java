package io.ordo.bridge.tests.support;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** Observes and disturbs the JMS calls of one route, in whichever bridge runs it. */
public final class Spy {
  /** A point in a transaction. */
  public enum Point {
    AFTER_RECEIVE,
    BEFORE_COMMIT,
    AFTER_COMMIT
  }

  /** A call: {@code open} or {@code close} of a consumer, receive, commit or rollback. */
  public record Event(String kind, long pid) {}

  private final Workspace workspace;
  private final String clientId;

  Spy(Workspace workspace, String route) {
    this.workspace = workspace;
    clientId = "ordo-" + route;
  }

  public List<Event> events() throws IOException {
    Path file = workspace.path(clientId + ".events");
    String text = Files.exists(file) ? Files.readString(file) : "";
    return text.substring(0, text.lastIndexOf('\n') + 1)
        .lines()
        .map(line -> line.split(" ", 2))
        .map(words -> new Event(words[0], Long.parseLong(words[1])))
        .toList();
  }

  public long count(String kind) throws IOException {
    return events().stream().filter(event -> event.kind().equals(kind)).count();
  }

  public void await(String kind, long atLeast) throws Exception {
    workspace.until(clientId + " has " + atLeast + " of " + kind, () -> count(kind) >= atLeast);
  }

  /** Blocks the next thread that reaches the point, until the fault is released. */
  public Fault hold(Point point) throws IOException {
    return new Fault(point, "hold");
  }

  /** Throws a JMSException the next time that the point is reached. */
  public Fault fail(Point point) throws IOException {
    return new Fault(point, "fail");
  }

  /** Rolls the next transaction back, and tells the bridge that it is committed. */
  public void loseCommit() throws IOException {
    workspace.write(clientId + ".lose", "");
  }

  /** A fault that happens once. */
  public final class Fault {
    private final Path reached;

    private Fault(Point point, String action) throws IOException {
      reached = workspace.path(clientId + "." + point + ".reached");
      Files.deleteIfExists(reached);
      workspace.write(clientId + "." + point, action);
    }

    /** Waits until a bridge has reached the point, and returns its process id. */
    public long await() throws Exception {
      workspace.until(reached.getFileName() + " exists", () -> Files.exists(reached));
      return Long.parseLong(Files.readString(reached));
    }

    public void release() throws IOException {
      Files.delete(reached);
    }
  }
}
