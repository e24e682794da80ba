"""Loads packed values, and keeps the definitions of the caller's script that come with them.

    data        a pickle, or the marshalled (bundle, Pickled)
    bundle      the marshalled Bundle, or the digest of the blob that has it
    Bundle      the definitions by Name, in the order to load them; the groups; the submodules to import; and the
                globals that the code uses but the caller does not have
    Name        (GLOBAL, name), or (a class's key, SKELETON or METHODS or the name of a data attribute)
    Definition  its version, its Pickled, the Names that it needs, and whether it is immutable
    group       the Names of definitions that share an object, and a Pickled with their pickles in one memo
    Pickled     a pickle or the digest of its blob, and the digests of its out-of-band buffers

A definition is loaded again only if its version has changed, or to share an object with another one.
"""

import _pickle
import io
import marshal
import sys
import types

from . import rebuild

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from .blobs import Blobs

Name = tuple[str, str]
Pickled = tuple[bytes | str, tuple[str, ...]]
Definition = tuple[bytes, Pickled, tuple[Name, ...], bool]
Group = tuple[tuple[Name, ...], Pickled]
Bundle = tuple[dict[Name, Definition], list[Group], list[str], list[str]]

GLOBAL = ""
SKELETON = "<skeleton>"
METHODS = "<methods>"
# The first byte of a pickle.
PROTO = 0x80
# Later versions of marshal depend on reference counts, so equal values would give different bytes.
MARSHAL_VERSION = 2
# The names of this package on the client and on the nodes.
PACKAGES = ("raftsman._task", "_raftsman_task")
PARSED_BUNDLES_MAX = 64


class Unpickler(_pickle.Unpickler):
    script: "Script"
    parts: dict[int, object]

    def find_class(self, module: str, name: str) -> "Any":
        package, _, basename = module.rpartition(".")
        if package not in PACKAGES:
            try:
                return super().find_class(module, name)
            except ModuleNotFoundError:
                # scikit-learn sends the caller's warning filters, whose categories may be from any of its packages.
                if name.endswith("Warning"):
                    return type(name, (Warning,), {"__module__": module})
                raise
        # A method of Script stands for that method of the script that is loading.
        return getattr(self.script if basename == "script" else rebuild, name.rpartition(".")[2])

    def persistent_load(self, reference: "str | tuple[int, Pickled]") -> object:
        """A global that another definition contains, or a large part of a value."""
        if isinstance(reference, str):
            return self.script.get_sent_global(reference)
        number, pickled = reference
        if number not in self.parts:
            self.parts[number] = self.script.load_part(pickled)
        return self.parts[number]


class Script:
    unpickler_type = Unpickler

    def __init__(self, namespace: dict[str, object], blobs: "Blobs") -> None:
        self.namespace = namespace
        self.blobs = blobs
        self.classes: dict[str, type] = {}
        self.keys: dict[type, str] = {}
        self.loaded: dict[Name, Definition] = {}
        # The globals as they were sent. A call may have assigned something else since.
        self.sent_globals: dict[str, object] = {}
        # What the initializer refers to or has assigned.
        self.pinned: set[Name] = set()
        # Whether some of that has since been loaded again, which has undone the initializer's work.
        self.has_replaced_pinned = False
        self._pending: dict[Name, Definition] = {}
        self._groups: dict[Name, Group] = {}
        self._loaded_with: dict[Name, tuple[Name, ...]] = {}
        self._parsed: dict[bytes | str, Bundle] = {}
        self._own_globals = {*namespace, "__file__", "__spec__", "__loader__"}
        self._skeleton_attributes: dict[str, set[str]] = {}
        self._sent_attributes: dict[str, set[str]] = {}

    def load(self, data: bytes, replace: bool = True) -> "Any":
        """Without `replace`, the definitions that are loaded stay, even if `data` has other versions."""
        if data[0] == PROTO:
            return self.unpickler((data, ())).load()
        bundle, pickled = marshal.loads(data)
        self.install(bundle, replace)
        return self.unpickler(pickled).load()

    def unpickler(self, pickled: Pickled) -> Unpickler:
        stream, digests = pickled
        buffers = [self.load_buffer(digest) for digest in digests]
        unpickler = self.unpickler_type(io.BytesIO(self.blobs.resolve(stream)), buffers=buffers)
        unpickler.script = self
        unpickler.parts = {}
        return unpickler

    def load_buffer(self, digest: str) -> object:
        return self.blobs.writable_copy(digest)

    def load_part(self, pickled: Pickled) -> object:
        return self.unpickler(pickled).load()

    def get_namespace(self) -> dict[str, object]:
        return self.namespace

    def get_global(self, name: str) -> object:
        return self.namespace[name]

    def get_sent_global(self, name: str) -> object:
        self._define((GLOBAL, name))
        return self.sent_globals[name] if name in self.sent_globals else self.namespace[name]

    def get_class(self, key: str) -> type:
        if key not in self.classes:
            definition = self._pending[key, SKELETON]
            skeleton = self.unpickler(definition[1]).load()
            # An attribute of a base may refer to this class, which then exists by now.
            if key not in self.classes:
                created = self.classes[key] = rebuild.empty_class(skeleton, self.keys)
                self.keys[created] = key
                self._skeleton_attributes[key] = set(vars(created))
                self.loaded[key, SKELETON] = definition
        self._define((key, METHODS))
        return self.classes[key]

    def get_returned(self, name: Name, origin: str, bundle: bytes) -> object:
        """A class or function in a result. The client uses the other arguments if it no longer has its own."""
        owner, attribute = name
        return self.get_global(attribute) if owner == GLOBAL else self.get_class(owner)

    def install(self, bundle: bytes | str, replace: bool) -> None:
        definitions, groups, submodules, undefined = self._parse(bundle)
        for submodule in submodules:
            if submodule not in sys.modules:
                __import__(submodule)
        for attribute in undefined if replace else ():
            if (GLOBAL, attribute) in self.loaded and (GLOBAL, attribute) not in self.pinned:
                del self.loaded[GLOBAL, attribute]
                self.namespace.pop(attribute, None)
        self._pending = {name: new for name, new in definitions.items() if self.is_due(name, new, replace)}
        self._groups = {}
        for group in groups:
            self._plan_group(group, definitions, replace)
        self.has_replaced_pinned |= not self.pinned.isdisjoint(self._pending)
        for name in list(self._pending):
            self._define(name)

    def is_due(self, name: Name, definition: Definition, replace: bool) -> bool:
        if name in self.loaded:
            version, _, needed, _ = self.loaded[name]
            # It was loaded with its own copy of a global to which it now refers.
            lacks_link = needed != definition[2] and name not in self.pinned and not set(needed).issuperset(definition[2])
            return replace and name[1] != SKELETON and (version != definition[0] or lacks_link)
        if not replace and (name[0], METHODS) in self.loaded:
            # The version of the class that stays does not have this attribute.
            return False
        if name in self.pinned:
            # The initializer has assigned this global, which in a process pool happens after the script has.
            self.loaded[name] = definition
            return False
        return True

    def pin(self, before: dict[str, object]) -> None:
        """Follows the initializer. `before` is a copy of the namespace from before it ran."""
        assigned = (name for name, value in self.namespace.items() if name not in before or before[name] is not value)
        self.pinned = {*self.loaded, *((GLOBAL, name) for name in assigned)}

    def reset(self) -> None:
        """Discards what calls have done to the script, except to what is pinned. The next load restores the rest."""
        for attribute in self.namespace.keys() - self._own_globals - self.sent_globals.keys():
            if (GLOBAL, attribute) not in self.pinned:
                del self.namespace[attribute]
        for key, attributes in self._sent_attributes.items():
            if (key, METHODS) not in self.pinned:
                self._remove_attributes(key, vars(self.classes[key]).keys() - attributes)
        self.loaded = {name: definition for name, definition in self.loaded.items() if self._survives_reset(name)}

    def _survives_reset(self, name: Name) -> bool:
        owner, attribute = name
        if name in self.pinned or attribute == SKELETON:
            return True
        if owner != GLOBAL or self.namespace.get(attribute, self) is not (value := self.sent_globals[attribute]):
            return False
        if type(value) is types.FunctionType and value.__globals__ is self.namespace:
            return not (value.__closure__ or value.__defaults__ or value.__kwdefaults__ or value.__dict__)
        is_immutable = self.loaded[name][3]
        return is_immutable

    def _parse(self, bundle: bytes | str) -> Bundle:
        if bundle not in self._parsed:
            if len(self._parsed) == PARSED_BUNDLES_MAX:
                self._parsed.clear()
            self._parsed[bundle] = marshal.loads(self.blobs.resolve(bundle))
        return self._parsed[bundle]

    def _plan_group(self, group: Group, definitions: dict[Name, Definition], replace: bool) -> None:
        """Only definitions that are loaded together share their objects, so one that is due takes the others along."""
        names = group[0]
        kept = [name for name in names if name not in self._pending]
        is_intact = len(kept) == len(names) and len({self._loaded_with.get(name) for name in names}) == 1
        if is_intact or (kept and not replace) or not self.pinned.isdisjoint(kept):
            return
        for name in names:
            self._pending[name] = definitions[name]
            self._groups[name] = group

    def _define(self, name: Name) -> None:
        if name not in self._pending:
            return
        if name[1] == SKELETON:
            self.get_class(name[0])
            return
        names, pickled = self._groups.get(name) or ((name,), self._pending[name][1])
        definitions = [self._pending.pop(member) for member in names]
        unpickler = self.unpickler(pickled)
        for member, definition in zip(names, definitions):
            self._assign(member, unpickler.load())
            self.loaded[member] = definition
            self._loaded_with[member] = names
        # The data attributes of a class follow its methods, because they may be its instances.
        for key, attribute in names:
            if attribute == METHODS:
                for pending in [pending for pending in self._pending if pending[0] == key]:
                    self._define(pending)

    def _assign(self, name: Name, value: "Any") -> None:
        owner, attribute = name
        if owner == GLOBAL:
            self.namespace[attribute] = self.sent_globals[attribute] = value
        elif attribute == METHODS:
            self._fill_class(owner, *value)
        else:
            self._set_attributes(owner, {attribute: value})

    def _fill_class(
        self, key: str, methods: dict[str, object], data: list[str], members: "dict[str, Any]", virtual: list[type]
    ) -> None:
        target: Any = self.get_class(key)
        attributes = {*methods, *data}
        removed = self._sent_attributes.get(key, attributes) - attributes
        self._remove_attributes(key, removed & vars(target).keys())
        for attribute in removed:
            self.loaded.pop((key, attribute), None)
        self._sent_attributes[key] = attributes
        self._set_attributes(key, methods)
        for member, state in members.items():
            vars(target.__members__[member]).update(state)
        for subclass in virtual:
            type(target).register(target, subclass)

    def _set_attributes(self, key: str, attributes: dict[str, object]) -> None:
        target = self.get_class(key)
        metaclass = rebuild.library_metaclass(type(target), self.keys)
        for attribute, value in attributes.items():
            metaclass.__setattr__(target, attribute, value)

    def _remove_attributes(self, key: str, attributes: set[str]) -> None:
        target = self.classes[key]
        for attribute in attributes - self._skeleton_attributes[key]:
            rebuild.library_metaclass(type(target), self.keys).__delattr__(target, attribute)

    def bundle_of(self, root: Name) -> bytes:
        """A loaded definition and those that it needs, as far as they are small."""
        names = [root]
        for name in names:
            if name in self.loaded:
                names += [needed for needed in self.loaded[name][2] if needed not in names]
        definitions = {
            name: (version, (stream, digests), needs, is_immutable)
            for name, (version, (stream, digests), needs, is_immutable) in self.loaded.items()
            if name in names and isinstance(stream, bytes) and not digests
        }
        return marshal.dumps((definitions, [], [], []), MARSHAL_VERSION)
