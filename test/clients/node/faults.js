// Checks that each fault action gives the same result in every repetition. Unlike pika, amqplib pipelines
// its publishes.
//
// Arguments: AMQP address, HTTP address, repetitions. Rules apply to the virtual host "amqplib". While each
// rule is in effect, a client of the virtual host "/" must work normally.
import assert from 'node:assert/strict'
import amqp from 'amqplib'

const [address, http, repetitions] = process.argv.slice(2)
const queue = 'amqplib'
const rule = 'parameters/fault/amqplib/r'
const hour = 3_600_000

async function api (method, path, body) {
  const response = await fetch(`http://${http}/api/${path}`,
    { method, body: JSON.stringify(body), headers: { authorization: 'Basic ' + btoa('guest:guest') } })
  assert(response.ok, await response.text())
}

const event = (emitter, name) => new Promise(resolve => emitter.once(name, resolve))
const settle = () => api('POST', 'leveret/clock/advance', { ms: 0 })
const text = message => message.content + (message.fields.redelivered ? '*' : '')
const ready = async () => (await observer.channel.checkQueue(queue)).messageCount

async function connect (vhost = 'amqplib') {
  const connection = await amqp.connect(`amqp://guest:guest@${address}/${vhost}`, { noDelay: true })
  const client = { connection, failed: event(connection, 'error'), open: true }
  connection.on('error', () => { client.open = false })
  client.channel = await connection.createConfirmChannel()
  await client.channel.assertQueue(queue)
  return client
}

// Resolves to a "+" for each ack, and a "-" for each nack or lost confirm.
async function publish (channel, bodies, options) {
  const confirms = [...bodies].map(body => new Promise(resolve => channel.sendToQueue(queue, Buffer.from(body),
    { persistent: true, mandatory: true, ...options }, error => resolve(error ? '-' : '+'))))
  return (await Promise.all(confirms)).join('')
}

async function drain (channel) {
  const got = []
  for (let message; (message = await channel.get(queue)); channel.ack(message)) got.push(text(message))
  return got.join(' ')
}

// Returns a function that resolves to the next delivery, or to null after basic.cancel.
function consume (channel) {
  const deliveries = new ReadableStream({
    start (stream) { channel.consume(queue, message => stream.enqueue(message && text(message))).catch(() => {}) }
  }).getReader()
  return async () => (await deliveries.read()).value
}

async function checkOtherVHost () {
  const { connection, channel } = await connect('%2F')
  assert.equal(await publish(channel, 'abc'), '+++')
  assert.equal(await drain(channel), 'a b c')
  await connection.close()
}

// Fails the second matching event.
async function inject (on, action, more) {
  await api('PUT', rule, { value: { on, do: action, skip: 1, times: 1, ...more } })
  await checkOtherVHost()
}

async function assertPending (promise) {
  await checkOtherVHost()
  await settle()
  assert.equal(await Promise.race([promise, 'pending']), 'pending')
}

// Each scenario returns the messages that must be left in the queue.
const scenarios = {
  async nack ({ channel }) {
    await inject('publish', 'nack')
    assert.equal(await publish(channel, 'abc'), '+-+')
    return 'a c'
  },
  async return ({ channel }) {
    await inject('publish', 'return')
    const returned = []
    channel.on('return', message => returned.push(`${message.fields.replyCode} ${message.content}`))
    assert.equal(await publish(channel, 'abc'), '+++')
    assert.deepEqual(returned, ['312 b'])
    return 'a c'
  },
  async 'delay-confirm' ({ channel }) {
    await inject('publish', 'delay-confirm', { ms: hour })
    const [first, later] = [publish(channel, 'a'), publish(channel, 'bc')]
    assert.equal(await first, '+')
    await assertPending(later)
    assert.equal(await ready(), 3)
    await api('DELETE', rule)
    assert.equal(await later, '++')
    return 'a b c'
  },
  async 'drop-before-confirm' ({ channel, failed }) {
    await inject('publish', 'drop-before-confirm')
    assert.equal(await publish(channel, 'a'), '+') // a reset can overtake a confirm that the client has not read
    assert.equal(await publish(channel, 'bc'), '--')
    await failed
    return 'a b'
  },
  async 'close-channel' ({ channel }) {
    await inject('publish', 'close-channel')
    const closed = event(channel, 'error')
    assert.equal(await publish(channel, 'a'), '+')
    assert.equal(await publish(channel, 'bc'), '--')
    assert.equal((await closed).code, 406)
    return 'a'
  },
  async block ({ connection, channel }) {
    await inject('publish', 'block', { ms: hour })
    const [blocked, unblocked] = [event(connection, 'blocked'), event(connection, 'unblocked')]
    const confirms = publish(channel, 'abc')
    assert.equal(await blocked, "fault rule 'r'")
    await assertPending(unblocked)
    assert.equal(await ready(), 1)
    await api('DELETE', rule)
    await unblocked
    assert.equal(await confirms, '+++')
    return 'a b c'
  },
  async 'cancel-consumer' ({ channel }) {
    await publish(channel, 'abc')
    await inject('deliver', 'cancel-consumer')
    const next = consume(channel)
    assert.deepEqual([await next(), await next(), await next()], ['a', 'b', null])
    channel.ackAll()
    await channel.close()
    return 'c'
  },
  async 'drop-connection' ({ channel, failed }) {
    await publish(channel, 'abc')
    await inject('deliver', 'drop-connection')
    consume(channel)
    await failed
    return 'a* b* c'
  },
  async freeze ({ channel }) {
    await publish(channel, 'abc')
    await inject('deliver', 'freeze', { ms: hour })
    const next = consume(channel)
    assert.deepEqual([await next(), await next()], ['a', 'b'])
    const [third, confirm] = [next(), publish(channel, 'd')]
    await assertPending(Promise.race([third, confirm]))
    assert.equal(await ready(), 0) // c is assigned to the frozen consumer, and d has not been read
    await api('DELETE', rule)
    assert.deepEqual([await third, await next(), await confirm], ['c', 'd', '+'])
    channel.ackAll()
    await channel.close()
    return ''
  },
  async redeliver ({ channel }) {
    await publish(channel, 'abc')
    await inject('ack', 'redeliver')
    assert.equal(await drain(channel), 'a b b* c')
    return ''
  },
  async refuse () {
    await inject('connect', 'refuse', { match: '^guest$', skip: 0 })
    await assert.rejects(connect(), /ConnectionClose/)
    await (await connect()).connection.close()
    return ''
  },
  async header ({ channel }) {
    assert.equal(await publish(channel, 'a', { headers: { 'x-fault': 'nack' } }), '-')
    assert.equal(await publish(channel, 'b', { headers: { 'x-fault': 'delay-confirm', 'x-fault-ms': 1 } }), '+')
    return 'b'
  }
}

const observer = await connect()
for (const [name, scenario] of Object.entries(scenarios)) {
  for (let repetition = 0; repetition < repetitions; repetition++) {
    const victim = await connect()
    const remaining = await scenario(victim)
    if (victim.open) await victim.connection.close()
    assert.equal(await drain(observer.channel), remaining, `${name}, repetition ${repetition}`)
  }
  console.log('ok', name)
}

// A frozen connection fails by the client's own heartbeat check, and its message is then redelivered.
await publish(observer.channel, 'a')
await inject('deliver', 'freeze', { ms: hour, skip: 0 })
const victim = await connect('amqplib?heartbeat=1')
assert.equal(await consume(victim.channel)(), 'a')
assert.match((await victim.failed).message, /Heartbeat timeout/)
assert.equal(await consume(observer.channel)(), 'a*')
console.log('ok heartbeat')
await observer.connection.close()
