"""A module's lexical scopes and name bindings."""

from __future__ import annotations

import ast
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from callboard.celery.check.reading import Source

Def = ast.FunctionDef | ast.AsyncFunctionDef
_Kinds = frozenset[type[ast.AST]]
_LEAVES: Final[frozenset[type]] = frozenset({ast.Constant, ast.Load, ast.Store, ast.alias, int, str, bool, type(None)})
_BIND_NOTHING: Final[_Kinds] = frozenset({ast.Call, ast.keyword, ast.Expr, ast.arg, ast.Compare, ast.If})
_OPEN_SCOPES: Final[_Kinds] = frozenset(
    {
        ast.FunctionDef,
        ast.AsyncFunctionDef,
        ast.ClassDef,
        ast.Lambda,
        ast.ListComp,
        ast.SetComp,
        ast.DictComp,
        ast.GeneratorExp,
    }
)
_VISITED: Final[_Kinds] = frozenset(
    {
        ast.Attribute,
        ast.Call,
        ast.Import,
        ast.ImportFrom,
        ast.FunctionDef,
        ast.AsyncFunctionDef,
        ast.ClassDef,
        ast.Assign,
        ast.AnnAssign,
        ast.List,
        ast.Tuple,
        ast.Dict,
        ast.If,
        ast.Subscript,
        ast.BinOp,
    }
)


class Imported(NamedTuple):
    """An imported module, by its full name, or a name imported from it."""

    module: str
    name: str = ""


class Binding(NamedTuple):
    """The source of a name's value, and its scope. `by` is None if it is known only at run time."""

    by: ast.AST | Imported | None
    scope: Scope


@dataclass(eq=False)
class Scope:
    """A module, class, function or comprehension.

    Attributes:
        outer: The names it declares `global` or `nonlocal`, each with the scope that holds it.
        fields: For a class, the attributes that its methods assign to `self`.
        stars: For a module, the sources of its star imports.
    """

    source: Source
    node: ast.AST
    parent: Scope | None = None
    names: dict[str, list[Binding]] = field(default_factory=dict)
    outer: dict[str, Scope] = field(default_factory=dict)
    fields: dict[str, list[Binding]] = field(default_factory=dict)
    returns: list[ast.expr] = field(default_factory=list)
    stars: list[str] = field(default_factory=list)

    def bind(self, name: str, by: ast.AST | Imported | None, within: Scope | None = None) -> None:
        """Record an assignment to a name."""
        self.outer.get(name, self).names.setdefault(name, []).append(Binding(by, within or self))

    def bind_field(self, holder: str, name: str, by: ast.AST | None) -> None:
        """Record an assignment to `holder.name`, if `holder` is a method's `self`."""
        first = self.first_parameter()
        if first is not None and first.arg == holder and self.parent is not None:
            self.parent.fields.setdefault(name, []).append(Binding(by, self))

    def holder_of(self, name: str) -> Scope:
        """Return the scope that a name resolves to, falling back to the module."""
        scope = self.outer.get(name, self)
        while scope.parent is not None:
            if name in scope.names and (scope is self or not isinstance(scope.node, ast.ClassDef)):
                break
            scope = scope.parent
        return scope

    def first_parameter(self) -> ast.arg | None:
        """Return a function's first parameter, or None."""
        if not isinstance(self.node, Def):
            return None
        return next(iter((*self.node.args.posonlyargs, *self.node.args.args)), None)


class Module:
    """A parsed module.

    Attributes:
        inner: The scope that each function and class opens.
        nodes: The syntax nodes that may have findings, each with its scope.
    """

    def __init__(self, source: Source, tree: ast.Module) -> None:
        """Walk the tree once, without recursion: generated code nests deeply."""
        self.source = source
        self.top = Scope(source, tree)
        self.inner: dict[ast.AST, Scope] = {}
        self.nodes: list[tuple[ast.AST, Scope]] = []
        self._values: dict[ast.AST, ast.AST] = {}
        waiting: list[tuple[ast.AST, Scope]] = [(tree, self.top)]
        while waiting:
            node, scope = waiting.pop()
            kind = type(node)
            if isinstance(node, ast.Name):
                if isinstance(node.ctx, ast.Store):
                    scope.bind(node.id, self._values.get(node))
                continue
            if kind in _VISITED:
                self.nodes.append((node, scope))
            if kind not in _BIND_NOTHING:
                self._record(node, scope)
            waiting += reversed(self._parts(node, scope))

    def source_of(self, node: ast.ImportFrom) -> str:
        """Return the full name of an import's module. A relative one keeps a dot: `.celery` is not Celery."""
        if not node.level:
            return node.module or ""
        parts = self.source.name.split(".") if self.source.name else []
        parts = parts[: max(len(parts) - node.level + self.source.is_package, 0)]
        return "." + ".".join([*parts, *([node.module] if node.module else [])])

    def _parts(self, node: ast.AST, scope: Scope) -> list[tuple[ast.AST, Scope]]:
        """Return a node's children, each with its scope."""
        parts: list[ast.AST] = []
        for value in vars(node).values():  # ast.iter_child_nodes takes twice as long
            if type(value) is list:
                parts += [part for part in value if type(part) not in _LEAVES]
            elif type(value) not in _LEAVES:
                parts.append(value)
        if type(node) not in _OPEN_SCOPES:
            return [(part, scope) for part in parts]
        if not isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Lambda)):
            inner = Scope(self.source, node, scope)
            return [(part, inner) for part in parts]
        inner = self.inner[node] = Scope(self.source, node, scope)
        if isinstance(node, ast.Lambda):
            inner.returns.append(node.body)
        else:
            scope.bind(node.name, node)
        if not isinstance(node, ast.ClassDef):
            for one in ast.iter_child_nodes(node.args):
                if isinstance(one, ast.arg):
                    inner.bind(one.arg, one)
        body: set[ast.AST] = {node.body} if isinstance(node, ast.Lambda) else set(node.body)
        return [(part, inner if part in body else scope) for part in parts]

    def _record(self, node: ast.AST, scope: Scope) -> None:
        match node:
            case ast.Attribute(ctx=ast.Store(), value=ast.Name(id=name)):
                scope.bind_field(name, node.attr, self._values.get(node))
            case ast.Assign():
                self._values.update(dict.fromkeys(node.targets, node.value))
            case ast.AnnAssign() | ast.NamedExpr():
                self._values[node.target] = node.value or ast.Constant(None)
            case ast.AugAssign():  # `steps |= task.s()` does not change its kind
                self._values[node.target] = ast.Constant(None)
            case ast.Return(value=ast.expr() as value):
                scope.returns.append(value)
            case ast.Import() | ast.ImportFrom():
                self._record_import(node, scope)
            case ast.Global() | ast.Nonlocal():
                for name in node.names:
                    is_global = isinstance(node, ast.Global) or scope.parent is None
                    scope.outer[name] = self.top if is_global else (scope.parent or scope).holder_of(name)
            case ast.ExceptHandler(name=str(name)) | ast.MatchAs(name=str(name)) | ast.MatchStar(name=str(name)):
                scope.bind(name, None)
            case _:
                pass

    def _record_import(self, node: ast.Import | ast.ImportFrom, scope: Scope) -> None:
        for one in node.names:
            if isinstance(node, ast.Import):
                first = one.name.partition(".")[0]
                scope.bind(one.asname or first, Imported(one.name if one.asname else first))
            elif one.name == "*":
                scope.stars.append(self.source_of(node))
            else:
                scope.bind(one.asname or one.name, Imported(self.source_of(node), one.name))
