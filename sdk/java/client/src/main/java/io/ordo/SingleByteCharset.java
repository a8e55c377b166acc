package io.ordo;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.Charset;
import java.nio.charset.CharsetDecoder;
import java.nio.charset.CharsetEncoder;
import java.nio.charset.CoderResult;

/**
 * A set of single bytes that the JDK lacks, or defines in another way than the other clients. An
 * unassigned byte below 0xA0 is a control character, as in ISO 8859.
 */
final class SingleByteCharset extends Charset {
  private static final char UNASSIGNED = 0xFFFD;
  private static final String LATIN_6 =
      "\u00a0ĄĒĢĪĨĶ§ĻĐŠŦŽ\u00adŪŊ°ąēģīĩķ·ļđšŧž―ūŋĀÁÂÃÄÅÆĮČÉĘËĖÍÎÏ"
          + "ÐŅŌÓÔÕÖŨØŲÚÛÜÝÞßāáâãäåæįčéęëėíîïðņōóôõöũøųúûüýþĸ";
  private static final String LATIN_8 =
      "\u00a0Ḃḃ£ĊċḊ§Ẁ©ẂḋỲ\u00ad®ŸḞḟĠġṀṁ¶ṖẁṗẃṠỳẄẅṡÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏ"
          + "ŴÑÒÓÔÕÖṪØÙÚÛÜÝŶßàáâãäåæçèéêëìíîïŵñòóôõöṫøùúûüýŷÿ";

  /** The character of each byte. */
  private final String characters;

  private SingleByteCharset(String name, String characters) {
    super(name, null);
    this.characters = characters;
  }

  /** Returns null for a set that needs no correction. */
  static Charset named(String name) {
    String characters =
        switch (name) {
          case "ISO-8859-10" -> charactersOf("ISO-8859-1").substring(0, 0xA0) + LATIN_6;
          case "ISO-8859-14" -> charactersOf("ISO-8859-1").substring(0, 0xA0) + LATIN_8;
          case "x-MacUkraine" -> isSupported(name) ? charactersOf(name).replace('¤', '€') : null;
          default ->
              name.matches("windows-125.|x-windows-874") && isSupported(name)
                  ? charactersOf(name)
                  : null;
        };
    return characters == null ? null : new SingleByteCharset(name, characters);
  }

  private static String charactersOf(String name) {
    StringBuilder characters = new StringBuilder();
    for (char code = 0; code < 256; code++) {
      char character = new String(new byte[] {(byte) code}, forName(name)).charAt(0);
      characters.append(character == UNASSIGNED && code < 0xA0 ? code : character);
    }
    return characters.toString();
  }

  @Override
  public boolean contains(Charset other) {
    return equals(other);
  }

  @Override
  public CharsetDecoder newDecoder() {
    return new CharsetDecoder(this, 1, 1) {
      @Override
      protected CoderResult decodeLoop(ByteBuffer in, CharBuffer out) {
        for (; in.hasRemaining() && out.hasRemaining(); in.get()) {
          char character = characters.charAt(Byte.toUnsignedInt(in.get(in.position())));
          if (character == UNASSIGNED) {
            return CoderResult.unmappableForLength(1);
          }
          out.put(character);
        }
        return in.hasRemaining() ? CoderResult.OVERFLOW : CoderResult.UNDERFLOW;
      }
    };
  }

  @Override
  public CharsetEncoder newEncoder() {
    return new CharsetEncoder(this, 1, 1) {
      @Override
      protected CoderResult encodeLoop(CharBuffer in, ByteBuffer out) {
        for (; in.hasRemaining() && out.hasRemaining(); in.get()) {
          char character = in.get(in.position());
          int code = character < 0x80 ? character : characters.indexOf(character);
          if (code < 0 || character == UNASSIGNED) {
            return CoderResult.unmappableForLength(1);
          }
          out.put((byte) code);
        }
        return in.hasRemaining() ? CoderResult.OVERFLOW : CoderResult.UNDERFLOW;
      }
    };
  }
}
