package io.ordo.examples.diagnostics;

import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatNoException;

import org.junit.jupiter.api.Test;

class HospitalTest {
  @Test
  void theLaboratoryNoticesAWrongOrderAndAMissedStage() throws InterruptedException {
    String first = new OrderStages().enrich(Hospital.order(1));

    assertThatNoException().isThrownBy(() -> Hospital.check(1, first, "chemistry"));
    assertThatIllegalStateException()
        .isThrownBy(() -> Hospital.check(2, first, "chemistry"))
        .withMessageContaining("in place of order 2");
    assertThatIllegalStateException()
        .isThrownBy(() -> Hospital.check(1, Hospital.order(1), "chemistry"))
        .withMessageContaining("not enriched");
    assertThatIllegalStateException()
        .isThrownBy(() -> Hospital.check(1, first, null))
        .withMessageContaining("bench");
  }
}
