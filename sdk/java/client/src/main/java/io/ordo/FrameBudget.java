package io.ordo;

/** What still fits into a frame of messages or reports. The first item always does. */
final class FrameBudget {
  private int items;
  private long bytes;
  private int parts;

  /** Counts an item with its headers and destination names, or returns false if it does not fit. */
  boolean take(int itemBytes, int itemParts) {
    if (items > 0
        && (items >= Wire.FRAME_ITEMS_MAX
            || bytes + itemBytes > Wire.FRAME_BYTES_TARGET
            || parts + itemParts > Wire.FRAME_PARTS_MAX)) {
      return false;
    }
    items++;
    bytes += itemBytes;
    parts += itemParts;
    return true;
  }
}
