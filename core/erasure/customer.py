"""Which jobs and keys are a customer's."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.body import read_body
from callboard.core.durable.state_owners import EXACT, folded_labels_of, labels_of
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import serial_key, spec_of, tenant_and_keys

if TYPE_CHECKING:
    from callboard.core.durable.state_owners import Owners
    from callboard.core.records import JobRecord, NewJob


@dataclass(frozen=True)
class Customer:
    """A tenant, a tag or a serial key, and the jobs and keys that an operator adds to it."""

    tenant: str = ""
    tag: str = ""
    serial: str = ""
    jobs: frozenset[str] = frozenset()
    keys: frozenset[str] = frozenset()

    @cached_property
    def _name(self) -> re.Pattern[str]:
        whole = self.tag or self.serial
        name = self.tenant or re.split("[:=]", whole, maxsplit=1)[-1] or whole
        return re.compile(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])")

    @cached_property
    def labels(self) -> frozenset[bytes]:
        """The labels by which a state records this customer."""
        return labels_of(self.tenant, [self.tag] if self.tag else [])

    @cached_property
    def folded_labels(self) -> frozenset[bytes]:
        """Those labels that it shares with the same tag in another case."""
        return folded_labels_of(self.tenant, [self.tag] if self.tag else [])

    def may_be_named_in(self, text: str) -> bool:
        """Return True as `is_named_in` does, but ignore case."""
        return re.search(self._name.pattern, text, re.IGNORECASE) is not None

    def is_named_in(self, text: str) -> bool:
        """Return True if the tenant, or the part of the tag or key after its colon, is a whole word of the text."""
        return self._name.search(text) is not None

    def has_key_spec(self, key_spec: bytes | None) -> bool:
        """Return True if a job with these keys has the tenant or the serial key."""
        return self.tenant == tenant_and_keys(key_spec)[0] or self.serial == serial_key(key_spec)

    def excludes(self, key_spec: bytes | None) -> bool:
        """Return True for another tenant's job, which stays even if this one has started it."""
        return bool(self.tenant) and tenant_and_keys(key_spec)[0] not in (None, self.tenant)

    @property
    def name(self) -> str:
        """The tenant, tag or serial key."""
        return self.tenant or self.tag or self.serial

    def spellings_in(self, job: JobRecord | NewJob) -> set[str]:
        """Return the job's tenant, tags or serial key that equal the name, case and spaces aside. Raises CodecError."""
        names = [] if self.tag else [tenant_and_keys(job.key_spec)[0] if self.tenant else serial_key(job.key_spec)]
        if job.body and self.tag:
            names += read_body(job.body).options.get("tags") or ()
        elif (
            job.body and self.tenant and job.name == FLOW_NAME and (tenant := read_body(job.body).options.get("tenant"))
        ):
            names.append(tenant.name)
        return {name for name in names if name and name.strip().lower() == self.name.strip().lower()}


def keys_in(key_spec: bytes | None) -> list[str]:
    """Return a job's limit keys and its serial key."""
    spec = spec_of(key_spec or b"")
    return [*spec.keys, spec.serial] if spec.serial else [*spec.keys]


class KeyUsers(NamedTuple):
    """The keys of the customer's stored jobs, those of all others, and the other spellings of its name."""

    customer: Customer
    own: set[str]
    others: set[str]
    similar: set[str]

    def owns_key(self, key: str) -> bool:
        """Return True if a key or prefix is the customer's.

        Use alone proves nothing, as others' jobs may be pruned. Nor does the name: `product:7` is not tenant 7's.
        """
        return self._is_given(key) or (
            self.customer.is_named_in(key) and _covers(key, self.own) and not _covers(key, self.others)
        )

    def may_own_key(self, key: str) -> bool:
        """Return True if a key or prefix has the customer's name, or of all stored jobs only its own have the key."""
        return self.customer.may_be_named_in(key) or (key in self.own and key not in self.others)

    def owns_state(self, key: str, owners: Owners | None) -> bool:
        """Return True if only the customer's jobs have saved a state, as far as that was recorded."""
        if owners is None or self._is_given(key):
            return self.owns_key(key)
        customer, is_named = self.customer, self.customer.is_named_in(key)
        if key in self.others or not (owners.is_complete or is_named):
            return False
        if EXACT in owners.common or not customer.tag:
            return bool(customer.labels) and customer.labels <= owners.common
        is_ambiguous = self.similar or (customer.may_be_named_in(key) and not is_named)
        return customer.folded_labels <= owners.common and (key in self.own or not is_ambiguous)

    def may_share_state(self, key: str, owners: Owners | None) -> bool:
        """Return True if a state may hold data of the customer."""
        if owners is not None and owners.seen & self.customer.folded_labels:
            return True
        return key in self.own or self.customer.may_be_named_in(key)

    def _is_given(self, key: str) -> bool:
        return bool(key) and (key == self.customer.serial or key in self.customer.keys)


def _covers(key: str, keys: set[str]) -> bool:
    return any(one.startswith(key[:-1]) for one in keys) if key.endswith("*") else key in keys
