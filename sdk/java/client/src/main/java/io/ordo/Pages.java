package io.ordo;

import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/** Turns a paged call into a stream. */
final class Pages {
  private Pages() {}

  /**
   * Streams the items of {@code first} and of the pages after it, which are fetched when they are
   * needed. {@code next} is called only with a page that has items.
   */
  static <P, T> Stream<T> stream(
      P first, Function<P, List<T>> items, Predicate<P> more, UnaryOperator<P> next) {
    UnaryOperator<P> nextOrNull =
        page -> more.test(page) && !items.apply(page).isEmpty() ? next.apply(page) : null;
    return Stream.iterate(first, Objects::nonNull, nextOrNull)
        .flatMap(page -> items.apply(page).stream());
  }

  static <T> T last(List<T> items) {
    return items.get(items.size() - 1);
  }
}
