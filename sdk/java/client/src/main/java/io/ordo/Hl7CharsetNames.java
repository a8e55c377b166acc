package io.ordo;

import com.google.common.base.Ascii;
import com.google.common.base.CharMatcher;
import com.google.common.base.Splitter;
import java.nio.charset.Charset;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The character sets that MSH-18 can name: those of HL7 table 0211 and of the web, where a name
 * stands for the superset that senders really use. tests/data/hl7-charsets.tsv keeps them the same
 * in all clients.
 */
final class Hl7CharsetNames {
  /** Each line has Java's name for a set, and then names that select it. */
  private static final String TABLE =
      """
      US-ASCII isoir6 ascii usascii ansix341968 cns116431992 hzgb2312 iso2022cn iso2022kr
      US-ASCII csiso2022kr iso2022cnext
      x-MS950-HKSCS big5 csbig5 cnbig5 xxbig5 big5hkscs cp950
      EUC-JP eucjp xeucjp cseucpkdfmtjapanese
      x-windows-949 korean euckr cseuckr ksc5601 isoir149 windows949 csksc56011987 ksc56011987
      x-windows-949 ksc56011989 cp949 ksx1001
      GB18030 gb180302000 gb18030
      GBK gbk xgbk gb2312 chinese csgb2312 isoir58 gb231280 csiso58gb231280 cp936
      IBM866 866 cp866 ibm866 csibm866
      ISO-2022-JP isoir87 isoir13 isoir14 iso2022jp csiso2022jp
      ISO-2022-JP-2 isoir159 iso2022jp1 iso2022jp2
      ISO-8859-2 88592 l2 latin2 isoir101 iso88592 csisolatin2 iso885921987
      ISO-8859-3 88593 l3 latin3 iso88593 isoir109 csisolatin3 iso885931988
      ISO-8859-4 88594 l4 latin4 isoir110 iso88594 csisolatin4 iso885941988
      ISO-8859-5 88595 cyrillic isoir144 iso88595 iso885951988 csisolatincyrillic
      ISO-8859-6 88596 arabic ecma114 asmo708 iso88596 isoir127 csiso88596e csiso88596i iso88596e
      ISO-8859-6 iso88596i iso885961987 csisolatinarabic
      ISO-8859-7 88597 greek greek8 ecma118 elot928 isoir126 iso88597 suneugreek iso885971987
      ISO-8859-7 csisolatingreek
      ISO-8859-8 88598 visual hebrew logical iso88598 isoir138 csiso88598e csiso88598i iso88598e
      ISO-8859-8 iso88598i iso885981988 csisolatinhebrew
      ISO-8859-10 885910 l6 latin6 isoir157 iso885910 csisolatin6
      ISO-8859-13 885913 iso885913 latin7
      ISO-8859-14 885914 iso885914 latin8
      ISO-8859-15 885915 l9 iso885915 csisolatin9 latin9
      ISO-8859-16 885916 iso885916 latin10
      KOI8-R koi koi8 koi8r cskoi8r
      KOI8-U koi8u koi8ru
      x-MacRoman mac macintosh csmacintosh xmacroman macroman
      windows-31j sjis ms932 xsjis mskanji shiftjis csshiftjis windows31j cp932
      UTF-8 unicodeutf8 unicode utf8 unicode20utf8 xunicode20utf8 unicode11utf8
      x-windows-874 885911 tis620 dos874 iso885911 windows874 cp874
      windows-1250 cp1250 xcp1250 windows1250
      windows-1251 cp1251 xcp1251 windows1251
      windows-1252 88591 l1 cp819 latin1 cp1252 ibm819 xcp1252 isoir100 iso88591 csisolatin1
      windows-1252 windows1252 iso885911987
      windows-1253 cp1253 xcp1253 windows1253
      windows-1254 88599 l5 cp1254 latin5 xcp1254 isoir148 iso88599 csisolatin5 windows1254
      windows-1254 iso885991989
      windows-1255 cp1255 xcp1255 windows1255
      windows-1256 cp1256 xcp1256 windows1256
      windows-1257 cp1257 xcp1257 windows1257
      windows-1258 cp1258 xcp1258 windows1258
      x-MacUkraine xmaccyrillic xmacukrainian
      """;

  private static final CharMatcher IGNORED =
      CharMatcher.ascii().and(CharMatcher.forPredicate(Character::isLetterOrDigit).negate());
  private static final Map<String, String> JAVA_NAMES = new HashMap<>();
  private static final Map<String, Charset> LOADED = new ConcurrentHashMap<>();

  static {
    for (String line : TABLE.lines().toList()) {
      List<String> words = Splitter.on(' ').splitToList(line);
      words.subList(1, words.size()).forEach(name -> JAVA_NAMES.put(name, words.get(0)));
    }
  }

  private Hl7CharsetNames() {}

  /** Case, blanks and punctuation do not count in a name. */
  static String key(String name) {
    return Ascii.toLowerCase(IGNORED.removeFrom(name));
  }

  /** Returns null if the name is unknown, or this JVM lacks the set. */
  static Charset lookUp(String name) {
    String javaName = JAVA_NAMES.get(key(name));
    return javaName == null ? null : LOADED.computeIfAbsent(javaName, Hl7CharsetNames::load);
  }

  private static Charset load(String name) {
    Charset completed = SingleByteCharset.named(name);
    return completed != null || !Charset.isSupported(name) ? completed : Charset.forName(name);
  }
}
