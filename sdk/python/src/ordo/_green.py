"""gRPC needs a real thread. If gevent or eventlet has replaced threads, its first call blocks the whole process."""

import sys


def check_threads() -> None:
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched("threading"):
        library = "gevent"
    elif eventlet is not None and eventlet.is_monkey_patched("thread"):
        library = "eventlet"
    else:
        return
    raise RuntimeError(
        f"{library} has patched `threading`, and gRPC needs real threads; use a process that is not patched (for"
        " gunicorn, --worker-class gthread; for Celery, --pool threads), or send through the HTTP API"
    )
