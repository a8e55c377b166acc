package io.ordo.bridge;

import io.ordo.Admin;
import io.ordo.Message;
import io.ordo.admin.Ownership;
import io.ordo.admin.Ownerships;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;

/** Asks Ordo which interfaces belong to it. */
final class Owners {
  /** The limit of one call. That on ids is as high as the largest batch. */
  static final int INTERFACES_MAX = 1_000;

  private Owners() {}

  /** Makes at least one call, for the incarnation. */
  static Ownerships read(Admin admin, Map<String, List<Message>> messages) {
    Map<String, Ownership> found = new HashMap<>();
    Iterator<String> names = messages.keySet().iterator();
    Ownerships answer;
    do {
      Map<String, List<Message>> part = new HashMap<>();
      while (names.hasNext() && part.size() < INTERFACES_MAX) {
        String name = names.next();
        part.put(name, messages.get(name));
      }
      answer = admin.ownershipOfMessages(part);
      found.putAll(answer.interfaces());
    } while (names.hasNext());
    return new Ownerships(answer.incarnation(), found);
  }

  /** Whether the interface exists and is not switched back. The name may be null. */
  static boolean isOrdos(Ownerships owners, String name) {
    return name != null && owners.get(name).filter(found -> !found.forwarding()).isPresent();
  }
}
