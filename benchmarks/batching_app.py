"""The jobs of `batching.py`: the search example's model, with a call for each job or with shared calls."""

import jobs as search

import callboard


def embed_counted(texts: list[str]) -> list[list[float]]:
    """Return for each text the size of its batch, and the start of its vector as evidence."""
    return [[len(texts), *vector[:4].tolist()] for vector in search.embed_all(texts)]


embed = callboard.batched(embed_counted, size=32, wait=0.01)


@callboard.job(name="single")
def single(text: str) -> list[float]:
    """Call the model for this job alone."""
    return embed_counted([text])[0]


@callboard.job(name="batched")
def batched(text: str) -> list[float]:
    """Share a call, from a thread."""
    return embed(text)


@callboard.job(name="awaited")
async def awaited(text: str) -> list[float]:
    """Share a call, from an event loop."""
    return await embed.acall(text)
