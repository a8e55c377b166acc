package io.ordo.junit;

import java.nio.file.Path;
import java.util.Objects;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Runs {@code ordo dev} for tests.
 *
 * <pre>{@code
 * @RegisterExtension static final OrdoExtension ordo = OrdoExtension.perClass();
 *
 * @Test
 * void sends() {
 *   ordo.server().createInterface("orders");
 *   // Connect to ordo.address().
 * }
 * }</pre>
 *
 * <p>Constructors, tests and lifecycle methods can also take an {@link OrdoServer} parameter.
 * {@code ExtendWith(OrdoExtension.class)} is the same as {@link #perClass}. {@link
 * OrdoServer#findProgram} says where the program is looked for.
 *
 * <p>If the variable {@code ORDO_TEST_SERVER} or the system property {@code ordo.test.server} has
 * an address, it {@linkplain OrdoServer#connect uses that server} instead.
 */
public final class OrdoExtension
    implements BeforeAllCallback, AfterAllCallback, AfterEachCallback, ParameterResolver {
  private final boolean shared;
  private final Path program;
  private OrdoServer server;

  /** Test classes that are running with this extension; more than one if they are nested. */
  private int classes;

  /** Same as {@link #perClass}. */
  public OrdoExtension() {
    this(false, null);
  }

  private OrdoExtension(boolean shared, Path program) {
    this.shared = shared;
    this.program = program;
  }

  /**
   * Gives the test class, with its nested classes, a server of its own. In a field that is not
   * static, it gives each test its own.
   */
  public static OrdoExtension perClass() {
    return new OrdoExtension();
  }

  /** Uses one server for all test classes of the JVM, which must use different interface names. */
  public static OrdoExtension shared() {
    return new OrdoExtension(true, null);
  }

  /** Returns an extension like this one that runs the given {@code ordo} program. */
  public OrdoExtension program(Path program) {
    if (shared) {
      throw new IllegalStateException(
          "a shared server has one program for all classes; set the system property "
              + Programs.PROPERTY);
    }
    return new OrdoExtension(false, Objects.requireNonNull(program, "program"));
  }

  /** Returns the server, and starts it if it is not running yet. */
  public synchronized OrdoServer server() {
    if (shared) {
      return OrdoServer.shared();
    }
    if (server == null) {
      server = program == null ? OrdoServer.open() : OrdoServer.start(program);
    }
    return server;
  }

  /** Returns the server's address for clients, as {@code host:port}. */
  public String address() {
    return server().address();
  }

  @Override
  public synchronized void beforeAll(ExtensionContext context) {
    classes++;
    server();
  }

  @Override
  public synchronized void afterAll(ExtensionContext context) {
    classes = Math.max(0, classes - 1);
    closeUnlessInClass();
  }

  @Override
  public synchronized void afterEach(ExtensionContext context) {
    closeUnlessInClass();
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    return parameter.getParameter().getType() == OrdoServer.class;
  }

  @Override
  public OrdoServer resolveParameter(ParameterContext parameter, ExtensionContext context) {
    return server();
  }

  private void closeUnlessInClass() {
    if (classes == 0 && server != null) {
      OrdoServer closing = server;
      server = null;
      closing.close();
    }
  }
}
