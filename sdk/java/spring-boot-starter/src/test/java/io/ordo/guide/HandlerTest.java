package io.ordo.guide;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ordo.Assignment;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.Outcome;
import io.ordo.TestMessage;
import org.junit.jupiter.api.Test;

/** The unit test of a handler that docs/guides/java.md quotes. */
class HandlerTest {
  private static Outcome validate(Assignment work) {
    return work.payloadSize() > 0 ? Outcome.complete() : Outcome.reject("empty");
  }

  @Test
  void anEmptyOrderIsRejected() {
    Assignment work = TestMessage.of(Message.of("")).assignment("validate");
    assertEquals(Outcome.reject("empty"), validate(work));
  }

  @Test
  void aDeliveryNeedsNoCluster() {
    Message message = Message.of("x").withHeader("ward", "3");
    Delivery delivery = TestMessage.of(message).sequence(7).delivery("lab");
    assertEquals("Delivery[test, destination lab, sequence 7]", delivery.toString());
    assertEquals("3", delivery.headers().get("ward"));
    assertEquals(7, delivery.position().sequence());
    assertTrue(delivery.mayBegin());
    assertFalse(delivery.isAborted());
  }
}
