package io.ordo.bridge.tests.support;

import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.Serializable;
import java.nio.file.Files;
import java.nio.file.Path;

/** The body of an ObjectMessage, which creates a file when it is deserialized. */
public final class Tripwire implements Serializable {
  private static final long serialVersionUID = 1;

  private final String file;

  public Tripwire(Path file) {
    this.file = file.toString();
  }

  private void readObject(ObjectInputStream in) throws IOException, ClassNotFoundException {
    in.defaultReadObject();
    Files.writeString(Path.of(file), "deserialized");
  }
}
