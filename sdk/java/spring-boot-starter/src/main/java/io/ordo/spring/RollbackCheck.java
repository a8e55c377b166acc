package io.ordo.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.KotlinDetector;
import org.springframework.objenesis.SpringObjenesis;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;

/**
 * Warns of a transactional handler that commits although it fails. By default Spring commits after
 * a checked exception, and the message then comes again. This class needs spring-tx.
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
      for (Class<?> exception : thrown) {
        if (attribute != null && !attribute.rollbackOn(instanceOf(exception))) {
          LogFactory.getLog(RollbackCheck.class)
              .warn(
                  "%s.%s commits its transaction when it throws %s, once for each try of the message; use @Transactional(rollbackFor = Exception.class)"
                      .formatted(type.getName(), method.getName(), exception.getName()));
          return;
        }
      }
    }
  }

  private static Throwable instanceOf(Class<?> exception) {
    Class<?> concrete = exception;
    while (Modifier.isAbstract(concrete.getModifiers())) {
      concrete = concrete.getSuperclass();
    }
    return (Throwable) new SpringObjenesis().newInstance(concrete);
  }
}
