"""The bugs that can be planted in a file: mutmut's mutations, a negated condition, and a statement left out."""

from __future__ import annotations

import ast
import re
from typing import TYPE_CHECKING, NamedTuple

import libcst
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from libcst.metadata import CodeRange

SKIPPED_OPERATORS = ("string", "assignment", "argument", "match")
"""Their mutants reword a message, or are caught by the type checkers."""
UNSAFE = re.compile(
    r"^backends/(executors|system)/|unlink|rmtree|rmdir|os\.(remove|replace|rename)|remove_files|TemporaryDirectory|"
    r"kill\w*\(|send_signal|terminate\(|import (signal|socket|subprocess|shutil)|urlsplit|localhost|127\.0\.0\.1"
)


class Mutant(NamedTuple):
    """One change of a file. `statement` is the first line of the innermost statement that holds it."""

    path: str
    function: str
    statement: int
    position: CodeRange
    old: str
    new: str

    def __str__(self) -> str:
        """Say where it is and what it changes, in one line."""
        old, new = (" ".join(text.split())[:100] for text in (self.old, self.new))
        return f"{self.path}:{self.position.start.line} {self.function}: {old} -> {new}"

    @property
    def lines(self) -> range:
        """The lines that it replaces."""
        return range(self.position.start.line, self.position.end.line + 1)

    def planted_in(self, source: str) -> str:
        """Return the file's source with this change."""
        lines, start, end = source.split("\n"), self.position.start, self.position.end
        changed = lines[start.line - 1][: start.column] + self.new + lines[end.line - 1][end.column :]
        return "\n".join([*lines[: start.line - 1], changed, *lines[end.line :]])


def is_unsafe(path: str, source: str) -> bool:
    """Return whether a bug in this file could delete a file, signal a process or call a host that is no test's."""
    return bool(UNSAFE.search(f"{path}\n{source}"))


def mutants_of(path: str, source: str) -> Iterator[Mutant]:
    """Yield the mutants within a file's functions."""
    tree = MetadataWrapper(libcst.parse_module(source))
    positions, text_of = tree.resolve(PositionProvider), tree.module.code_for_node
    statement_at = {
        line: node.lineno
        for node in ast.walk(ast.parse(source))  # outer statements come first
        if isinstance(node, ast.stmt)
        for line in range(node.lineno, node.end_lineno + 1)
    }
    for node, function in _within_functions(tree.module):
        for old, new in _changes(node, function):
            position, new_text = positions[old], text_of(new)
            if isinstance(old, libcst.BaseExpression) and old.lpar:  # a position leaves the parentheses out
                old_text = text_of(old.with_changes(lpar=(), rpar=()))
            else:
                old_text = text_of(old)
            yield Mutant(path, function, statement_at[position.start.line], position, old_text, new_text)


def _within_functions(node: libcst.CSTNode, function: str = "") -> Iterator[tuple[libcst.CSTNode, str]]:
    if isinstance(node, libcst.FunctionDef):
        node, function = node.body, function or node.name.value
    if not isinstance(node, libcst.Annotation | libcst.Raise | libcst.FormattedString):
        if function:
            yield node, function
        for child in node.children:
            yield from _within_functions(child, function)


def _changes(node: libcst.CSTNode, function: str) -> Iterator[tuple[libcst.CSTNode, libcst.CSTNode]]:
    """Yield pairs of a node and what replaces it."""
    for kind, name, mutate in mutation_operators:
        if name.startswith(SKIPPED_OPERATORS) or not isinstance(node, kind):
            continue
        if isinstance(node, libcst.Comparison):
            yield from _comparisons(node)
            break
        if not isinstance(node, libcst.ComparisonTarget | libcst.BaseCompOp):
            yield from ((node, new) for new in mutate(node))
    if isinstance(node, libcst.If | libcst.CompIf):
        enclosed = node.test.with_changes(lpar=[libcst.LeftParen()], rpar=[libcst.RightParen()])
        yield node.test, libcst.UnaryOperation(libcst.Not(), enclosed)
    if _can_be_left_out(node) and function not in {"__init__", "__post_init__"}:
        yield node, libcst.Pass()


def _comparisons(node: libcst.Comparison) -> Iterator[tuple[libcst.CSTNode, libcst.CSTNode]]:
    """Yield the mutants of its operators as whole comparisons, which a reader can place."""
    for target in node.comparisons:
        for part in (target, target.operator):
            for kind, _, mutate in mutation_operators:
                if isinstance(part, kind):
                    yield from ((node, node.deep_replace(part, new)) for new in mutate(part))


def _can_be_left_out(node: libcst.CSTNode) -> bool:
    """Return whether it is a call or a change of state. Without a variable's assignment, a function only crashes."""
    if isinstance(node, libcst.Expr):
        return isinstance(node.value, libcst.Call | libcst.Await)
    if isinstance(node, libcst.Assign):
        return all(isinstance(one.target, libcst.Attribute | libcst.Subscript) for one in node.targets)
    return isinstance(node, libcst.AugAssign | libcst.Del)


def with_probes(source: str, numbers: Mapping[int, int]) -> str:
    """Return the source with a probe before each statement whose line has one of the `numbers`."""

    class Prober(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
            self.generic_visit(node)
            if isinstance(node, ast.stmt) and node.lineno in numbers:
                return [*ast.parse(f"__import__('mutation_probe').reach({numbers[node.lineno]})").body, node]
            return node

    return ast.unparse(Prober().visit(ast.parse(source)))
