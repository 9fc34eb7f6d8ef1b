// graphile-worker on PostgreSQL: BENCH_SLOTS jobs at a time. With BENCH_BATCH it batches as its page on performance says.
'use strict'
const { Logger, makeWorkerUtils, run } = require('graphile-worker')
const { SLOTS, WORK } = require('./work.cjs')

const CHUNK = 1000
const BATCH = Number(process.env.BENCH_BATCH ?? 0)
const batching = BATCH ? { localQueue: { size: BATCH }, completeJobBatchDelay: 0, failJobBatchDelay: 0 } : {}
const connectionString = process.env.BENCH_URL
const logger = new Logger(() => (level, message) => {
  if (level === 'error' || level === 'warning') console.error(message)
})

exports.WORKER = [__filename]

if (require.main === module) {
  run({
    taskList: WORK,
    preset: { worker: { connectionString, logger, concurrentJobs: SLOTS, ...batching } },
  })
} else {
  let utils
  const open = async () => (utils ??= await makeWorkerUtils({ connectionString, logger }))
  const many = async (specs) => {
    const { addJobs } = await open()
    for (let at = 0; at < specs.length; at += CHUNK) await addJobs(specs.slice(at, at + CHUNK))
  }
  exports.setup = async () => (await open()).migrate()
  exports.push = async (name, payload) => (await open()).addJob(name, payload)
  exports.push_many = (name, every) => many(every.map(payload => ({ identifier: name, payload })))
  exports.later = (numbers, delay_s) => {
    const runAt = new Date(Date.now() + delay_s * 1000)
    return many(numbers.map(n => ({ identifier: 'noop', payload: { n }, runAt })))
  }
  exports.leave = async () => utils?.release()
}
