"""Copy federations that the real steps have created once, because a thousand tests begin with the same one.

A copy takes a few milliseconds, and running the steps a tenth of a second.
"""

import io
import pickle
import shutil
import threading

import cloudpickle
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from fakes.federation import FakeFederation, officially
from meshkit.mesh.federation import runner

LOCK = type(threading.RLock())
IMMUTABLE = (x509.Certificate, ec.EllipticCurvePrivateKey)

_saved = {}


class _Pickler(cloudpickle.Pickler):
    """Leaves out the world itself, to which closures refer, and the objects that pickle refuses."""

    def __init__(self, file, world):
        super().__init__(file)
        self.world = world
        self.shared = []

    def persistent_id(self, value):
        if isinstance(value, IMMUTABLE):
            self.shared.append(value)
            return len(self.shared) - 1
        return "world" if value is self.world else None

    def reducer_override(self, value):
        return (threading.RLock, ()) if isinstance(value, LOCK) else super().reducer_override(value)


class _Saved:
    """A federation's clusters and state directory."""

    def __init__(self, world):
        runner.run(world.context())
        world.events.clear()
        file = io.BytesIO()
        pickler = _Pickler(file, world)
        pickler.dump(vars(world))
        self._pickled = file.getvalue()
        self._shared = pickler.shared
        self._state = world.state.path

    def copy_into(self, world):
        unpickler = pickle.Unpickler(io.BytesIO(self._pickled))  # noqa: S301 - this process has written it
        unpickler.persistent_load = lambda key: world if key == "world" else self._shared[key]
        vars(world).update(unpickler.load())
        shutil.copytree(self._state.parent, world.state.path.parent, dirs_exist_ok=True)


def save(monkeypatch, folder):
    """Create a federation with each chart, and one of three clusters. No test may have patched meshkit yet."""
    official = FakeFederation(polls=0)
    official.federation = officially(official.federation)
    worlds = {"light": FakeFederation(), "official": official, "three": FakeFederation(("aks", "eks", "gke"))}
    for kind, world in worlds.items():
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(folder / kind))
        _saved[kind] = _Saved(world)


def federate(world, kind="light"):
    """Replace everything in a new world with a healthy federation, without the events of its installation."""
    _saved[kind].copy_into(world)
    return world
