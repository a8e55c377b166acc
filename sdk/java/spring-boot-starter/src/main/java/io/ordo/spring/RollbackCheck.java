package io.ordo.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.KotlinDetector;
import org.springframework.objenesis.SpringObjenesis;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.interceptor.RuleBasedTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;

/**
 * Refuses a transactional handler that commits although it fails. By default Spring commits after a
 * checked exception, and the message then comes again. This class needs spring-tx.
 */
final class RollbackCheck {
  private RollbackCheck() {}

  static void run(ListableBeanFactory beans, Class<?> type, Method method) {
    // Kotlin throws checked exceptions without declaring them.
    Class<?>[] thrown =
        KotlinDetector.isKotlinType(type)
            ? new Class<?>[] {Exception.class}
            : method.getExceptionTypes();
    // Asking Spring covers annotations on the class, those of Jakarta, and the global default.
    for (var source : beans.getBeansOfType(TransactionAttributeSource.class).values()) {
      TransactionAttribute attribute = source.getTransactionAttribute(method, type);
      if (attribute == null || !mayCommitWrites(attribute)) {
        continue;
      }
      for (Class<?> exception : thrown) {
        Throwable example = instanceOf(exception);
        if (!attribute.rollbackOn(example) && !hasRuleFor(attribute, example)) {
          throw new IllegalArgumentException(
              "it commits its transaction when it throws %s, once for each try of the message; use @Transactional(rollbackFor = Exception.class), or name the exception in noRollbackFor"
                  .formatted(exception.getName()));
        }
      }
    }
  }

  private static boolean mayCommitWrites(TransactionAttribute attribute) {
    return switch (attribute.getPropagationBehavior()) {
      case TransactionDefinition.PROPAGATION_SUPPORTS,
          TransactionDefinition.PROPAGATION_NOT_SUPPORTED,
          TransactionDefinition.PROPAGATION_NEVER ->
          false;
      default -> !attribute.isReadOnly();
    };
  }

  private static boolean hasRuleFor(TransactionAttribute attribute, Throwable thrown) {
    return attribute instanceof RuleBasedTransactionAttribute ruled
        && ruled.getRollbackRules().stream().anyMatch(rule -> rule.getDepth(thrown) >= 0);
  }

  private static Throwable instanceOf(Class<?> exception) {
    Class<?> concrete = exception;
    while (Modifier.isAbstract(concrete.getModifiers())) {
      concrete = concrete.getSuperclass();
    }
    return (Throwable) new SpringObjenesis().newInstance(concrete);
  }
}
