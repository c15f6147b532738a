// Scheduled delivery, limits and groups with amqplib. work_queues_test.go describes the environment.
import assert from 'node:assert/strict'
import { setTimeout as pause } from 'node:timers/promises'
import amqp from 'amqplib'

const { AMQP_URL, API_URL, QUEUE_TYPE, SET_BY, DUE_TIMES, INVALID_ARGUMENTS } = process.env
const connect = () => amqp.connect(AMQP_URL, { noDelay: true })
const connection = await connect()
const channel = await connection.createConfirmChannel()

async function api (path, method = 'GET', body) {
  const headers = { authorization: 'Basic ' + btoa('guest:guest'), 'content-type': 'application/json' }
  const response = await fetch(API_URL + path, { method, headers, body: JSON.stringify(body) })
  const text = await response.text()
  assert.ok(response.ok, `${method} ${path}: ${text}`)
  return text && JSON.parse(text)
}

async function wait (what, condition) {
  for (const deadline = Date.now() + 60000; !await condition(); await pause(1)) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`)
  }
}

const setPolicy = (queue, definition) => api(`policies/%2F/${queue}`, 'PUT', { pattern: `^${queue}$`, 'apply-to': 'queues', definition })

// Declares a queue that has the settings as arguments, or gets them from a policy once it exists.
async function declare (name, settings) {
  const queue = `node.${SET_BY}.${name}`
  const given = SET_BY === 'policy' ? [] : Object.entries(settings).map(([key, value]) => ['x-' + key, value])
  await channel.assertQueue(queue, { arguments: { 'x-queue-type': QUEUE_TYPE, ...Object.fromEntries(given) } })
  if (SET_BY === 'policy') await setPolicy(queue, settings)
  await wait('the settings', async () => (await api(`queues/%2F/${queue}`)).work)
  return queue
}

const publish = (queue, body, headers) => channel.sendToQueue(queue, Buffer.from(`${body}`), { persistent: true, headers })

async function dueTimes () {
  const queue = await declare('due', { 'schedule-header': 'at' })
  const second = Math.floor(Date.now() / 1000) + 86400
  const date = new Date(second * 1000 + 250)
  const cases = [...JSON.parse(DUE_TIMES).map((c) => [c.ms, c.text]),
    [+date, date.toISOString()], [+date, date.getTime()], [second * 1000, { '!': 'timestamp', value: second }]]
  cases.forEach(([, at], i) => publish(queue, i, { at }))
  await channel.waitForConfirms()
  const { items } = await api(`leveret/queues/%2F/${queue}/scheduled`)
  cases.forEach(([want, at], i) => assert.equal(items.find((m) => m.payload === `${i}`)?.due_at, want, JSON.stringify(at)))

  for (const at of [`${new Date(NaN)}`, { nested: 1 }, new Date(8e15).toISOString()]) publish(queue, 'parked', { at })
  // A time that is missing or past means now.
  const now = [undefined, null, -1]
  now.forEach((at, i) => publish(queue, i, { at }))
  const soon = new Date(Date.now() + 300)
  publish(queue, now.length, { at: soon.toISOString() })
  const got = []
  const { consumerTag } = await channel.consume(queue, (m) => got.push({ ...m, at: Date.now() }), { noAck: true })
  await wait('the due messages', () => got.length > now.length)
  await channel.cancel(consumerTag)
  assert.deepEqual(got.map((m) => +m.content), [...Array(now.length + 1).keys()])
  const last = got.at(-1)
  assert.ok(last.at >= +soon, `delivered ${soon - last.at} ms early`)
  assert.equal(last.properties.headers.at, soon.toISOString())
  assert.equal(last.fields.redelivered, false)
  assert.equal((await channel.checkQueue(queue)).messageCount, 0)
  assert.equal((await channel.purgeQueue(queue)).messageCount, cases.length)
}

async function invalidArguments () {
  for (const c of JSON.parse(INVALID_ARGUMENTS)) {
    const ch = await connection.createChannel()
    ch.on('error', () => {}) // also rejects the call
    await assert.rejects(ch.assertQueue('node.invalid', { arguments: { 'x-queue-type': QUEUE_TYPE, ...c.arguments } }),
      (e) => e.code === 406 && e.message.includes(c.names), JSON.stringify(c))
  }
}

// With a limit of 3, random acks, nacks and disconnects never leave four in flight, and always refill to three.
async function maxInFlight () {
  const queue = await declare('limited', { 'max-in-flight': 3 })
  const total = 100
  for (let i = 0; i < total; i++) publish(queue, i)
  await channel.waitForConfirms()
  const workers = new Set()
  const acked = []
  let held = []
  let limit = 3
  let seed = 1
  const random = () => (seed = seed * 48271 % 2147483647) / 2147483647

  async function start () {
    const c = await connect()
    const ch = await c.createChannel()
    workers.add(c)
    await ch.prefetch(100)
    await ch.consume(queue, (m) => workers.has(c) && held.push({ c, ch, m }))
  }
  async function refill () {
    const want = Math.min(limit, total - acked.length)
    await wait(`${want} deliveries`, () => held.length >= want)
    assert.equal(held.length, want, 'messages in flight')
  }

  for (let i = 0; i < 3; i++) await start()
  while (acked.length < total) {
    await refill()
    if (SET_BY === 'policy' && limit === 3 && acked.length === total / 2) {
      await setPolicy(queue, { 'max-in-flight': limit = 5 })
      await refill()
    }
    const [{ c, ch, m }] = held.splice(Math.floor(random() * held.length), 1)
    const action = random()
    if (action < 0.7) {
      ch.ack(m)
      acked.push(+m.content)
    } else if (action < 0.95) {
      ch.nack(m)
    } else {
      workers.delete(c)
      held = held.filter((other) => other.c !== c)
      await ch.close() // otherwise connection.close can overtake the channel's buffered acks
      await c.close()
      await start()
    }
  }
  assert.deepEqual(acked.sort((a, b) => a - b), [...Array(total).keys()])
  for (const c of workers) await c.close()
}

// Ten workers serve a tenant with 1 s tasks and one with 10 ms tasks. The tasks take simulated time.
async function fairShares () {
  const queue = await declare('fair', { 'group-by': 'header:tenant', 'group-mode': 'fair' })
  const duration = { slow: 1000, fast: 10, new: 10 }
  for (const [tenant, count] of [['slow', 30], ['fast', 600]]) {
    for (let i = 0; i < count; i++) publish(queue, tenant, { tenant })
  }
  await channel.waitForConfirms()
  const running = []
  const started = []
  let now = 0

  async function finishNext () {
    const { end, ch, m } = running.sort((a, b) => a.end - b.end).shift()
    now = end
    ch.ack(m)
    await wait('the next delivery', () => running.length === 10)
  }

  for (let i = 0; i < 10; i++) {
    const ch = await connection.createChannel()
    await ch.prefetch(1)
    await ch.consume(queue, (m) => {
      const tenant = m.content.toString()
      started.push(tenant)
      running.push({ end: now + duration[tenant], tenant, ch, m })
    })
  }
  await wait('ten deliveries', () => running.length === 10)
  while (now < 1050) {
    const slow = running.filter((task) => task.tenant === 'slow').length
    assert.ok(slow >= 4 && slow <= 6, `the slow tenant has ${slow} workers after ${now} ms`)
    await finishNext()
  }
  publish(queue, 'new', { tenant: 'new' })
  await channel.waitForConfirms()
  await finishNext()
  await finishNext()
  assert.ok(started.slice(-2).includes('new'), `the next deliveries were ${started.slice(-2)}`)
}

for (const [name, step] of [['due-times', dueTimes], ['invalid-arguments', invalidArguments],
  ['max-in-flight', maxInFlight], ['fair-shares', fairShares]]) {
  await step()
  console.log('ok', name)
}
await connection.close()
