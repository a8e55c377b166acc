package io.ordo.bridge;

import io.ordo.Position;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;

/**
 * The body of a message on the state queue: positions by interface name, for one destination.
 *
 * @param base the id of the base message that has the other positions, or 0 for none
 */
record Positions(String destination, long base, Map<String, Position> entries) {
  /** "ORD" and the version of the format. */
  private static final int FORMAT = 0x4f524401;

  byte[] encode() {
    ByteArrayOutputStream bytes = new ByteArrayOutputStream(64 + 48 * entries.size());
    try (DataOutputStream out = new DataOutputStream(bytes)) {
      out.writeInt(FORMAT);
      out.writeUTF(destination);
      out.writeLong(base);
      out.writeInt(entries.size());
      for (Map.Entry<String, Position> entry : entries.entrySet()) {
        Position position = entry.getValue();
        out.writeUTF(entry.getKey());
        out.writeLong(position.interfaceId().getMostSignificantBits());
        out.writeLong(position.interfaceId().getLeastSignificantBits());
        out.writeInt(position.incarnation());
        out.writeLong(position.sequence());
      }
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    return bytes.toByteArray();
  }

  static Positions decode(byte[] bytes) throws RouteException {
    try (DataInputStream in = new DataInputStream(new ByteArrayInputStream(bytes))) {
      if (in.readInt() != FORMAT) {
        throw new RouteException("the position has a format that this bridge does not know");
      }
      String destination = in.readUTF();
      long base = in.readLong();
      Map<String, Position> entries = new HashMap<>();
      for (int left = in.readInt(); left > 0; left--) {
        String name = in.readUTF();
        UUID id = new UUID(in.readLong(), in.readLong());
        entries.put(name, new Position(id, in.readInt(), in.readLong()));
      }
      if (in.available() > 0) {
        throw new RouteException("the position is damaged: it has extra bytes");
      }
      return new Positions(destination, base, entries);
    } catch (IOException | IllegalArgumentException e) {
      throw new RouteException("the position is damaged: " + e.getClass().getSimpleName());
    }
  }
}
