"""Recording which branches of the source a test reaches, in all the processes that it starts.

Each branch sets one byte of a file that all processes map. Unlike a tracer, that costs next to nothing, and loses
nothing when a test kills a node. The probes are only in the cached bytecode of the installed package.
"""

from __future__ import annotations

import ast
import importlib.util
import marshal
import struct
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_PRELUDE = """
if not hasattr(__import__("builtins"), "_reached"):
    with open({!r}, "r+b") as _file:
        __import__("builtins")._reached = __import__("mmap").mmap(_file.fileno(), 0)
    del _file
"""
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_JUMPS = (ast.Return, ast.Raise, ast.Continue, ast.Break)


def install(package: Path, reached: Path) -> None:
    """Compile a package with probes, and make the file `reached` with a zero for each."""
    probes = _Probes()
    for path in sorted(package.rglob("*.py")):
        tree = ast.parse(path.read_text())
        probes.add_to(tree, in_function=False)
        first = next((at for at, statement in enumerate(tree.body) if not _must_be_first(statement)), len(tree.body))
        tree.body[first:first] = ast.parse(_PRELUDE.format(str(reached))).body
        header = struct.pack("<III", 0, int(path.stat().st_mtime), path.stat().st_size)  # see PEP 552
        cached = path.parent / importlib.util.cache_from_source(path.name)
        cached.parent.mkdir(exist_ok=True)
        code = compile(tree, path, "exec", dont_inherit=True)
        cached.write_bytes(importlib.util.MAGIC_NUMBER + header + marshal.dumps(code))
    reached.write_bytes(bytes(probes.count))


def _must_be_first(statement: ast.stmt) -> bool:
    is_docstring = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    return is_docstring or (isinstance(statement, ast.ImportFrom) and statement.module == "__future__")


class _Probes:
    def __init__(self) -> None:
        self.count = 0

    def add_to(self, node: ast.AST, *, in_function: bool) -> None:
        in_function = in_function or isinstance(node, _FUNCTIONS)
        for child in ast.iter_child_nodes(node):
            if not isinstance(child, ast.expr):
                self.add_to(child, in_function=in_function)
        if in_function and not isinstance(node, ast.ClassDef):
            if hasattr(node, "body"):
                node.body = self._probed(node.body, begins_branch=not isinstance(node, ast.With | ast.Try))
            if hasattr(node, "orelse"):
                node.orelse = self._probed(node.orelse, begins_branch=True)

    def _probed(self, statements: list[ast.stmt], *, begins_branch: bool) -> list[ast.stmt]:
        probed = []
        for statement in statements:
            if begins_branch and not _must_be_first(statement):
                (probe,) = ast.parse(f"_reached[{self.count}] = 1").body
                probed.append(ast.increment_lineno(probe, statement.lineno - 1))
                self.count += 1
                begins_branch = False
            probed.append(statement)
            begins_branch |= isinstance(statement, ast.If) and isinstance(statement.body[-1], _JUMPS)
        return probed
