package io.ordo;

import static com.google.common.base.CaseFormat.LOWER_CAMEL;
import static com.google.common.base.CaseFormat.UPPER_UNDERSCORE;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.admin.DestinationConfig;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.OnReject;
import io.ordo.admin.StageConfig;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

class ConfigMappingTest {
  private final InterfaceConfig.Builder plain =
      InterfaceConfig.builder().stages("a").destinations("d");

  /** Fails for a new setting until it is optional in the protocol and in this client. */
  @Test
  void noSettingNewerThanVersion02IsSentUnlessTheProgramHasSetIt() throws Exception {
    for (InterfaceConfig config : List.of(plain.build(), plain.build().toBuilder().build())) {
      assertThat(newerSettings(config)).isNotEmpty().noneMatch(Setting::sent);
    }
  }

  @Test
  void everySettingThatTheProgramHasSetIsSentEvenWithItsDefault() throws Exception {
    StageConfig stage =
        StageConfig.named("a").onReject(OnReject.FAIL).chained(false).build().toBuilder().build();
    var destination = DestinationConfig.named("d").onReject(OnReject.FAIL).build().toBuilder();
    var cleared =
        plain
            .stage(stage)
            .destinations(List.of(destination.build()))
            .keptHeaders()
            .keepOriginal(false)
            .managedBy("")
            .keepIds(Duration.ZERO)
            .breakerFailures(0)
            .build();
    assertThat(newerSettings(cleared.toBuilder().build())).allMatch(Setting::sent);
  }

  @Test
  void aConfigurationThatWasReadRestoresEverySetting() throws Exception {
    plain.breakerFailures(0);
    InterfaceConfig read = ConfigMapping.fromWire(ConfigMapping.toWire(plain.build()));
    assertThat(newerSettings(read)).allMatch(Setting::sent);
    assertThat(read).isEqualTo(plain.build()).hasSameHashCodeAs(plain.build());
    assertThat(read).isNotEqualTo(plain.managedBy("x").build());
  }

  @Test
  void aSettingThatTheNodeOmitsIsNotSentBackAsOff() {
    var wire = ConfigMapping.toWire(plain.build());
    var again = ConfigMapping.completed(ConfigMapping.toWire(ConfigMapping.fromWire(wire)), wire);
    assertThat(again.hasBreakerFailures()).isFalse();
    assertThat(again.getDestinations(0).hasMaxLosses()).isFalse();
  }

  private record Setting(String name, boolean sent) {}

  /** The numbers are the last fields of version 0.2, and never change. */
  private static List<Setting> newerSettings(InterfaceConfig config) throws Exception {
    var wire = ConfigMapping.toWire(config);
    List<Setting> settings = new ArrayList<>(fieldsAfter(18, wire));
    settings.addAll(fieldsAfter(9, wire.getStages(0)));
    settings.addAll(fieldsAfter(6, wire.getDestinations(0)));
    settings.addAll(fieldsAfter(2, wire.getOnFailure()));
    return settings;
  }

  /** Throws for a field without presence, which has no method to tell whether it is set. */
  private static List<Setting> fieldsAfter(int last, Object message) throws Exception {
    List<Setting> settings = new ArrayList<>();
    for (Field constant : message.getClass().getFields()) {
      if (constant.getName().endsWith("_FIELD_NUMBER") && constant.getInt(null) > last) {
        String name = constant.getName().replace("_FIELD_NUMBER", "");
        Method has = message.getClass().getMethod(UPPER_UNDERSCORE.to(LOWER_CAMEL, "HAS_" + name));
        settings.add(new Setting(name, (boolean) has.invoke(message)));
      }
    }
    return settings;
  }
}
