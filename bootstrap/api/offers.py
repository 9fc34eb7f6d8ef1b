"""The jobs that the API offers, and the validation of their arguments."""

from __future__ import annotations

from dataclasses import is_dataclass
from itertools import islice
from types import UnionType
from typing import TYPE_CHECKING, Annotated, Any, Union, get_args, get_origin, get_type_hints, is_typeddict

import msgspec

from callboard.api.arguments import Argument, custom_schema
from callboard.api.bodies import FieldError
from callboard.api.json_input import check_decoded_size, decoded_bytes
from callboard.api.problems import FIELDS_MAX, LOG, Refusal, invalid
from callboard.core.checks import did_you_mean
from callboard.core.definitions.annotations import Misfit, label
from callboard.core.definitions.definition import BoundJob
from callboard.core.definitions.json_values import parsed
from callboard.core.errors import InvalidJob
from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.grants import ApiToken


class Offer:
    """A job whose arguments can be given as JSON.

    Attributes:
        types: The alternative types of each argument.
    """

    def __init__(self, definition: JobDefinition) -> None:
        """Read the job's annotations. Raises InvalidJob if it can't be offered."""
        self.definition, self.spec = definition, definition.spec()
        if _is_internal(definition):
            raise InvalidJob(
                f"job {definition.name!r} can't be pushed by HTTP: it is a Celery or Django task, or "
                "callboard's own; offer a @callboard.job that calls it"
            )
        self.types: dict[str, list[Any]] = {}
        self._arguments: dict[str, Argument] = {}
        for name in self.spec.fields:
            annotation = definition.annotations.types.get(name, Any)
            wrapped = _has_pydantic_rules(annotation)
            if kinds := _root_model(name, annotation) if wrapped else _alternatives(annotation):
                self.types[name] = kinds
                self._arguments[name] = Argument(kinds, wrapped=annotation if wrapped else None)
            elif name in self.spec.required:
                raise InvalidJob(
                    f"job {definition.name!r} can't be pushed by HTTP: its argument {name} is a "
                    f"{label(annotation)}, which has no JSON schema; change its type or give it a default"
                )

    def bind(self, given: Mapping[str, msgspec.Raw]) -> BoundJob:
        """Return the job with these arguments, converted to their annotated types. Raises Refusal."""
        wrong = [
            FieldError(f"args.{name}", "this argument is required") for name in self.spec.required if name not in given
        ]
        unknown = f"no such argument; the job takes {', '.join(self.types) or 'none'}"
        wrong += islice((FieldError(f"args.{name}", unknown) for name in given if name not in self.types), FIELDS_MAX)
        texts = {name: bytes(given[name]) for name in self.types if name in given}
        check_decoded_size(sum(decoded_bytes(data, self._arguments[name].weights) for name, data in texts.items()))
        arguments: dict[str, Any] = {}
        for name, data in texts.items():
            try:
                arguments[name] = self._arguments[name].decode(data)
            except Misfit as error:
                if self.definition.annotations.is_default(name, value := parsed(data)):
                    arguments[name] = value
                else:
                    wrong.append(FieldError(f"args.{name}{error.field}", error.detail))
        if wrong:
            raise invalid(*wrong)
        if not self.definition.is_class:
            return BoundJob(self.definition, arguments)
        try:
            return self.definition.bind_instance(self.definition.target(**arguments))
        except ValueError as error:  # its __post_init__ validates
            raise invalid(FieldError("args", str(error))) from error


class Offers:
    """The listed jobs, or else all that this process defines when a request comes."""

    def __init__(self, jobs: Iterable[object] | None) -> None:
        """Check the listed jobs. Raises UnknownJob and InvalidJob."""
        listed = [Offer(_definition_of(job)) for job in ([jobs] if isinstance(jobs, str) else jobs or ())]
        self._names = None if jobs is None else sorted({offer.spec.name for offer in listed})
        self._known: dict[str, Offer | str] = {offer.spec.name: offer for offer in listed}

    def get(self, name: str, token: ApiToken) -> Offer:
        """Return the job of this name. Raises Refusal."""
        if not token.may_push(name):
            raise Refusal(403, "Forbidden", f"this token may not push {name!r}: it needs --push with that name")
        found = self._find(name)
        if isinstance(found, Offer):
            return found
        near = did_you_mean(name, [offer.spec.name for offer in self.of(token)])
        detail = found or f"this server offers no job named {name!r}{near}; /v1/openapi.json lists its jobs"
        raise Refusal(422, "UnknownJob", detail, errors=[FieldError("job", detail)])

    def of(self, token: ApiToken) -> list[Offer]:
        """Return the jobs that a token may push."""
        return [
            offer
            for name in registry.names()
            if token.may_push(name)
            and isinstance(offer := self._find(name), Offer)
            and (token.tenant is None or offer.spec.options.tenant is not None)
        ]

    def _find(self, name: str) -> Offer | str | None:
        """Return the offer, or the reason why the job has none, or None for an unknown name."""
        definition = registry.find(name) if name not in self._known and self._names is None else None
        if definition is not None and definition.name == name:  # a token for an alias could not read the job
            try:
                self._known[name] = Offer(definition)
            except InvalidJob as error:
                self._known[name] = error.message
                if not _is_internal(definition):
                    LOG.warning("%s", error.message)
        return self._known.get(name)


def _is_internal(definition: JobDefinition) -> bool:
    """Return whether the job's arguments are callboard's own: those of a Celery task can name other tasks to run."""
    module = definition.target.handle.__module__ if definition.is_class else definition.origin[0]
    return str(module).startswith("callboard.")


def _definition_of(job: object) -> JobDefinition:
    definition = getattr(job, "definition", None)
    if getattr(definition, "overrides", None) is not None:
        raise InvalidJob(f"jobs lists {job!r} with using(), whose options the API would not apply: give them to @job")
    if isinstance(job, type):
        for name in registry.names():
            if registry.get(name).target is job:
                return registry.get(name)
    elif isinstance(given := getattr(job, "job_name", job), str):
        return registry.get(given)
    raise InvalidJob(f"jobs must list @callboard.job functions, Job classes or their names, not {job!r}")


def _alternatives(annotation: Any) -> list[Any]:
    """Return the types to try in turn. msgspec refuses some unions as a whole, such as one of two dataclasses."""
    if _has_schema(annotation):
        return [annotation]
    return list(filter(_has_schema, get_args(annotation))) if get_origin(annotation) in (Union, UnionType) else []


def _has_pydantic_rules(annotation: Any, outer: tuple[Any, ...] = ()) -> bool:
    """Return whether it has constraints outside a model, such as `PositiveInt`, which msgspec would ignore."""
    if annotation in outer:
        return False
    inner = get_args(annotation)
    if get_origin(annotation) is Annotated:
        if any(type(one).__module__.startswith(("pydantic", "annotated_types")) for one in inner[1:]):
            return True
        inner = inner[:1]
    elif is_dataclass(annotation) or is_typeddict(annotation):
        if hasattr(annotation, "__pydantic_validator__"):
            return True
        try:
            inner = tuple(get_type_hints(annotation, include_extras=True).values())
        except NameError, TypeError:  # msgspec can't read it either, and says so
            return False
    return any(_has_pydantic_rules(one, (*outer, annotation)) for one in inner)


def _root_model(name: str, annotation: Any) -> list[Any]:
    """Return a pydantic model around the annotation as its only alternative, or none if that can't be made."""
    try:
        import pydantic  # noqa: PLC0415 - the application's dependency, not ours

        generic: Any = pydantic.RootModel
        namespace = {"__module__": __name__, "model_config": {"revalidate_instances": "always"}}
        return _alternatives(type(name, (generic[annotation],), namespace))
    except ImportError, AttributeError, TypeError, RuntimeError:
        return []


def _has_schema(annotation: Any) -> bool:
    try:
        msgspec.json.Decoder(annotation)
        msgspec.json.schema(annotation, schema_hook=custom_schema)
    except TypeError, NameError, RuntimeError:  # the last one is pydantic's
        return False
    return True
