"""The platform's API. All that it shows comes from the queue."""

from __future__ import annotations

from typing import Annotated, Any

from fastapi import Body, FastAPI, HTTPException, Path
from jobs import deliver, import_of, sync

import callboard

Customer = Annotated[str, Path(pattern="^[a-z0-9-]{1,40}$")]  # a real one comes from the caller's credentials
queue = callboard.connect()
app = FastAPI()


def own_job(customer: str, job_id: str) -> callboard.JobView:
    """Return a job of this customer. Another's does not exist for them."""
    try:
        job = queue.job(job_id)
    except callboard.NotFound:
        raise HTTPException(404) from None
    if job.tenant != customer:
        raise HTTPException(404)
    return job


@app.post("/{customer}/events/{event_id}", status_code=202)
def add_event(
    customer: Customer, event_id: Annotated[str, Path(pattern=r"^[\w-]{1,80}$")], event: dict[str, Any]
) -> dict[str, str]:
    """Deliver an event after the customer's earlier ones, once for each id."""
    try:
        return {"id": queue.push(deliver.bind(customer, event), id=f"{customer}:{event_id}", on_duplicate="raise")}
    except callboard.Duplicate as error:
        raise HTTPException(409, f"it is delivery {error.job_id}") from error


@app.get("/{customer}/deliveries")
def deliveries(customer: Customer) -> list[dict[str, Any]]:
    """The delivery log: the newest events, each with its attempts."""
    return [
        {
            "id": job.id,
            "state": job.state,
            "attempts": [{"at": run.started_at, "outcome": run.outcome, "error": run.error} for run in job.runs],
        }
        for job in queue.jobs(tag=f"webhooks:{customer}")
    ]


def failed_delivery(customer: str) -> str | None:
    """Return the delivery for which the customer's later ones wait, if it has failed."""
    turn = queue.entity(f"webhooks:{customer}").turn
    return turn.id if turn is not None and turn.state == "failed" else None


@app.get("/{customer}/endpoint")
def endpoint(customer: Customer) -> dict[str, str | None]:
    """Show whether the endpoint is dead."""
    return {"stopped_at": failed_delivery(customer)}


@app.post("/{customer}/endpoint/resume", status_code=204)
def resume(customer: Customer, *, skip: bool = False) -> None:
    """Go on with the failed delivery, or with the one after it."""
    if (job_id := failed_delivery(customer)) is None:
        raise HTTPException(409, "the endpoint is not stopped")
    if skip:
        queue.cancel(job_id)
    else:
        queue.failed.retry(job_id)


@app.put("/{customer}/schedule", status_code=204)
def put_schedule(customer: Customer, cron: Annotated[str, Body()], timezone: Annotated[str, Body()] = "UTC") -> None:
    """Set the time of the customer's sync."""
    try:
        queue.schedules.put(f"sync:{customer}", sync.bind(customer), cron, timezone=timezone)
    except (callboard.InvalidSchedule, callboard.InvalidArgument) as error:
        raise HTTPException(422, str(error)) from error


@app.get("/{customer}/schedule")
def schedule(customer: Customer) -> dict[str, Any]:
    """Show the next sync and the last."""
    if (entry := queue.schedules.get(f"sync:{customer}")) is None:
        raise HTTPException(404)
    return {"next": entry.next_tick, "last_job": entry.last_job}


@app.delete("/{customer}/schedule", status_code=204)
def remove_schedule(customer: Customer) -> None:
    """End the customer's syncs."""
    queue.schedules.remove(f"sync:{customer}")


@app.post("/{customer}/imports", status_code=202)
def add_import(customer: Customer, rows: Annotated[list[str], Body(min_length=1, max_length=50_000)]) -> dict[str, str]:
    """Import a list of addresses."""
    return {"id": queue.push(import_of(customer, rows), tenant=customer)}


@app.get("/{customer}/imports/{import_id}")
def show_import(customer: Customer, import_id: str) -> dict[str, Any]:
    """Show an import's progress, and the errors of its chunks."""
    job = own_job(customer, import_id)
    errors = [error.message for step in queue.steps(import_id).values() for error in step.failures().values()]
    return {"state": job.state, "progress": job.progress, "errors": errors}
