package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;

class SubscriptionNumbersTest {
  @Test
  void wrappingSkipsZeroAndTheNumbersInUse() {
    SubscriptionNumbers numbers = new SubscriptionNumbers();
    assertThat(numbers.take()).isEqualTo(1);
    numbers.release(numbers.take());
    numbers.last = 0xffff_fffe;
    assertThat(numbers.take()).isEqualTo(0xffff_ffff);
    assertThat(numbers.take()).isEqualTo(2);
  }
}
