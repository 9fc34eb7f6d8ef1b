"""Jobs that turn documents into passages and their embeddings."""

import codecs
import functools
import hashlib
import io
import os
import sqlite3
import textwrap
from contextlib import closing
from pathlib import Path

import numpy as np
import onnxruntime
import pypdf
from huggingface_hub import hf_hub_download, try_to_load_from_cache
from tokenizers import CompiledTokenizer, Tokenizer, Truncation

import callboard

MODEL = "Xenova/all-MiniLM-L6-v2"
PASSAGE_CHARS = 500
TOKENS_MAX = 512  # the model's limit, which a passage of that length stays within
PASSAGES_PER_STEP = 16
THREADS = int(os.environ.get("SEARCH_THREADS", "0"))  # 0 uses all cores, as one batch runs at a time

callboard.register_type(
    np.ndarray,
    encode=lambda array: [array.dtype.str, array.shape, array.tobytes()],
    decode=lambda data: np.frombuffer(data[2], data[0]).reshape(data[1]),
)


def model_file(name: str) -> str:
    """Return the path of one of the model's files. Only the first call needs the network."""
    path = try_to_load_from_cache(MODEL, name)
    return path if isinstance(path, str) else hf_hub_download(MODEL, name)


@functools.cache
def model() -> tuple[CompiledTokenizer, onnxruntime.InferenceSession]:
    """Return this process's tokenizer and model."""
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = THREADS
    return (
        Tokenizer.from_file(model_file("tokenizer.json")).compile(),
        onnxruntime.InferenceSession(model_file("onnx/model.onnx"), options),
    )


@callboard.on_child_start
def load_model() -> None:
    """Load the model before this process gets a job."""
    model()


def embed_all(texts: list[str]) -> np.ndarray:
    """Return a unit vector for each text, the mean of its tokens' vectors, with one call of the model."""
    tokenizer, session = model()
    tokens = [tokenizer.encode(text, padding=None, truncation=Truncation(TOKENS_MAX)).ids for text in texts]
    ids = np.zeros((len(texts), max(map(len, tokens))), np.int64)
    mask = np.zeros_like(ids)  # shorter texts are padded, and the padding must not count
    for row, text_ids in enumerate(tokens):
        ids[row, : len(text_ids)] = text_ids
        mask[row, : len(text_ids)] = 1
    output = session.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)})[0]
    vectors = output.sum(axis=1, where=mask[:, :, None] == 1)
    return vectors / np.linalg.norm(vectors, axis=1, keepdims=True)


@callboard.batched(size=32, wait=0.002)
def embed(texts: list[str]) -> np.ndarray:
    """Embed the texts of concurrent jobs together. Each calls this with one text, and gets one vector."""
    return embed_all(texts)


def embed_passages(passages: list[str]) -> np.ndarray:
    """Return a vector for each passage of one document."""
    return np.stack([embed(passage) for passage in passages])


def read_passages(path: Path, digest: str) -> list[str]:
    """Return a document's text in passages."""
    data = path.read_bytes()
    if hashlib.sha256(data).hexdigest() != digest:
        raise callboard.PermanentError("it has changed meanwhile: run again")
    if path.suffix.lower() == ".pdf":
        text = " ".join(page.extract_text() for page in pypdf.PdfReader(io.BytesIO(data)).pages)
        if not text.strip():
            raise callboard.PermanentError("it has no text: a scan needs OCR first")
    else:
        text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")
    return textwrap.wrap(" ".join(text.split()), PASSAGE_CHARS)


def open_index(path: Path) -> sqlite3.Connection:
    """Open the index, which has passages by the digest of their document."""
    index = sqlite3.connect(path, timeout=60)
    index.execute("CREATE TABLE IF NOT EXISTS passages (digest, number, text, vector, PRIMARY KEY (digest, number))")
    return index


@callboard.job(unique="{digest}", retry_after=1, permanent=(UnicodeError, FileNotFoundError, pypdf.errors.PyPdfError))
def index_document(path: Path, digest: str, index_path: Path) -> int:
    """Embed a document, add it to the index in one transaction, and return the number of its passages."""
    job = callboard.current_job()
    passages = job.step("read", read_passages, path, digest)
    vectors: list[np.ndarray] = []
    for start in range(0, len(passages), PASSAGES_PER_STEP):
        job.progress(start / len(passages))
        vectors.extend(job.step(f"embed {start}", embed_passages, passages[start : start + PASSAGES_PER_STEP]))
    with closing(open_index(index_path)) as index, index:  # it may be repeated, so it need not be a step
        index.executemany(
            "INSERT OR REPLACE INTO passages VALUES (?, ?, ?, ?)",
            [(digest, number, text, vectors[number].tobytes()) for number, text in enumerate(passages)],
        )
    return len(passages)
