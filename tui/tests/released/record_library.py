"""Prints Rust code that uses each public name of `raftdeck_shared`, so that it compiles only while all of them exist.

    RUSTC_BOOTSTRAP=1 cargo rustdoc -p raftdeck-shared --lib -- -Z unstable-options --output-format json
    python3 tui/tests/released/record_library.py target/doc/raftdeck_shared.json > tui/tests/released/VERSION/library.rs

Functions and fields are used with their types. Of generated messages only the names are used: `wire.txt` has their
fields.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = Any

# Rustdoc names the module that defines an item. In other crates, that may be private.
PUBLIC_PATHS = {
    "Channel": "tonic::transport::Channel",
    "ControlFlow": "std::ops::ControlFlow",
    "Query": "raftdeck_shared::query::Query",
    "QueryError": "raftdeck_shared::query::QueryError",
    "Future": "Future",
    "Fn": "Fn",
    "FnMut": "FnMut",
    "FnOnce": "FnOnce",
    "NonZeroU8": "std::num::NonZeroU8",
    "Serializer": "serde::Serializer",
    "Deserializer": "serde::Deserializer",
    "IntoIterator": "IntoIterator",
    "Iterator": "Iterator",
    "CertifiedKey": "rustls::sign::CertifiedKey",
    "CryptoProvider": "rustls::crypto::CryptoProvider",
    "CertificateDer": "rustls::pki_types::CertificateDer",
    "PrivateKeyDer": "rustls::pki_types::PrivateKeyDer",
    "NonZeroU32": "std::num::NonZeroU32",
    "SocketAddr": "std::net::SocketAddr",
    "BTreeMap": "std::collections::BTreeMap",
}


class Library:
    """The public items of a crate, from the JSON of rustdoc."""

    def __init__(self, crate: Json) -> None:
        self.crate = crate
        self.items = sorted(self.below(self.item(crate["root"]), "raftdeck_shared"), key=lambda found: found[0])
        self.paths = {item["id"]: path for path, item in self.items}

    def item(self, number: int) -> Json:
        return self.crate["index"].get(str(number), {"id": number, "inner": {"foreign": {}}})

    def below(self, module: Json, path: str) -> Iterator[tuple[str, Json]]:
        for item in map(self.item, module["inner"]["module"]["items"]):
            use = item["inner"].get("use")
            name, item = (use["name"], self.item(use["id"])) if use else (item["name"], item)
            if use and use["is_glob"]:
                yield from self.below(item, path)
                continue
            yield f"{path}::{name}", item
            if "module" in item["inner"]:
                yield from self.below(item, f"{path}::{name}")

    def path(self, path: Json, own: str) -> str:
        first, *_, last = parts = self.crate["paths"][str(path["id"])]["path"]
        elsewhere = "::".join(["std", *parts[1:]]) if first in ("core", "alloc", "std") else f"{first}::{last}"
        elsewhere = elsewhere.replace("std::io::error::", "std::io::")
        name = self.paths.get(path["id"]) or PUBLIC_PATHS.get(last, elsewhere)
        match path["args"]:
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                return f"{name}({', '.join(self.type(each, own) for each in inputs)}) -> {self.type(output, own)}"
            case {"angle_bracketed": {"args": given, "constraints": constraints}} if given or constraints:
                arguments = [each.get("lifetime") or self.type(each["type"], own) for each in given]
                arguments += [f"{c['name']} = {self.type(c['binding']['equality']['type'], own)}" for c in constraints]
                return f"{name}<{', '.join(arguments)}>"
        return str(name)

    def bounds(self, bounds: Json, own: str) -> str:
        used = (bound for bound in bounds if "use" not in bound)
        return " + ".join(bound.get("outlives") or self.path(bound["trait_bound"]["trait"], own) for bound in used)

    def type(self, value: Json, own: str) -> str:
        """Writes a type; `own` is what `Self` means."""
        [(kind, inner)] = (value or {"tuple": []}).items()
        match kind:
            case "primitive" | "generic":
                return own if inner == "Self" else str(inner)
            case "resolved_path":
                return self.path(inner, own)
            case "borrowed_ref":
                lifetime = "'static " if inner["lifetime"] == "'static" else ""
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'], own)}"
            case "tuple":
                return f"({''.join(self.type(each, own) + ',' for each in inner)})"
            case "slice":
                return f"[{self.type(inner, own)}]"
            case "array":
                return f"[{self.type(inner['type'], own)}; {inner['len']}]"
            case "impl_trait":
                return f"impl {self.bounds(inner, own)}"
            case "qualified_path":
                return f"{self.type(inner['self_type'], own)}::{inner['name']}"
            case "function_pointer":
                inputs = ", ".join(self.type(each, own) for _, each in inner["sig"]["inputs"])
                return f"fn({inputs}) -> {self.type(inner['sig']['output'], own)}"
        raise SystemExit(f"cannot write a type of the kind {kind}")

    def call(self, path: str, function: Json, own: str) -> str:
        signature, generics = function["sig"], function["generics"]
        types = [(each["name"], each["kind"]["type"]) for each in generics["params"] if "type" in each["kind"]]
        named = [f"{name}: {self.bounds(kind['bounds'], own)}" for name, kind in types if not kind["is_synthetic"]]
        wheres = [each["bound_predicate"] for each in generics["where_predicates"]]
        where = ", ".join(f"{self.type(each['type'], own)}: {self.bounds(each['bounds'], own)}" for each in wheres)
        named[:0] = sorted(set(re.findall(r"'\w+", where)) - {"'static"})
        inputs = [self.type(each, own) for _, each in signature["inputs"]]
        parameters = ", ".join(f"a{place}: {each}" for place, each in enumerate(inputs))
        call = f"{path}({', '.join(f'a{place}' for place in range(len(inputs)))})"
        is_async, output = function["header"]["is_async"], self.type(signature["output"], own)
        result = "_" if "impl " in output else output
        head = "async " * is_async + "fn f" + (f"<{', '.join(named)}>" if named else "") + f"({parameters})"
        return f"{head}{f' where {where}' if where else ''} {{ let _: {result} = {call}{'.await' * is_async}; }}"

    def fields(self, kind: Json) -> Iterator[tuple[str, Json]]:
        if isinstance(kind, str):  # It has no fields.
            return iter(())
        [(form, inner)] = kind.items()
        numbers = inner if form == "tuple" else inner["fields"]
        fields = (self.item(number) for number in numbers if number is not None)
        return ((field["name"], field["inner"]["struct_field"]) for field in fields)

    def uses(self, path: str, item: Json) -> Iterator[str]:
        [(kind, inner)] = item["inner"].items()
        if kind == "function":
            yield self.call(path, inner, "")
            return
        yield f"use {path};"
        if kind not in ("struct", "enum"):
            return
        is_written = "generated" not in item["span"]["filename"]
        if kind == "struct" and is_written:
            for name, field in self.fields(inner["kind"]):
                yield f"fn f(a: &{path}) {{ let _: &{self.type(field, path)} = &a.{name}; }}"
        for variant in map(self.item, inner.get("variants", []) if is_written else []):
            names = "".join(f"{name}: _, " for name, _ in self.fields(variant["inner"]["variant"]["kind"]))
            yield f"fn f(a: &{path}) {{ if let {path}::{variant['name']} {{ {names}.. }} = a {{}} }}"
        for block in (self.item(number)["inner"]["impl"] for number in inner["impls"]):
            for member in map(self.item, block["items"] if block["trait"] is None else []):
                if "generated" in member["span"]["filename"]:
                    continue
                if "function" in member["inner"]:
                    yield self.call(f"{path}::{member['name']}", member["inner"]["function"], path)
                else:
                    yield f"fn f() {{ let _ = {path}::{member['name']}; }}"


def main() -> None:
    library = Library(json.loads(Path(sys.argv[1]).read_text()))
    print("// This file is @generated by tui/tests/released/record_library.py.")
    for path, item in library.items:
        for use in library.uses(path, item):
            print(f"const _: () = {{ {use} }};")


if __name__ == "__main__":
    main()
