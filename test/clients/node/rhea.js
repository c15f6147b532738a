// AMQP 1.0 with rhea. amqplib declares the topology and is the AMQP 0-9-1 peer.
// Usage: rhea.js PORT TLS_PORT CA_FILE CERTIFICATE KEY
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import amqplib from 'amqplib'
import rhea from 'rhea'

const [port, tlsPort, authority, certificate, key] = process.argv.slice(2)
const guest = { username: 'guest', password: 'guest' }
const peerConnection = await amqplib.connect(`amqp://127.0.0.1:${port}`)
const peer = await peerConnection.createConfirmChannel()

// step runs a scenario with a connection of its own.
async function step (name, scenario, options = guest) {
  const connection = await connect(options)
  await scenario(connection)
  await close(connection)
  console.log('ok', name)
}

function dial (options) {
  return rhea.create_container().connect({ host: '127.0.0.1', port, reconnect: false, ...options })
}

async function connect (options) {
  const connection = dial(options)
  await once(connection, 'connection_open')
  return connection
}

async function close (connection) {
  connection.close()
  await once(connection, 'connection_close')
}

async function declare (name, type = 'classic', options = {}) {
  await peer.assertQueue(name, { arguments: { 'x-queue-type': type }, ...options })
  return '/queues/' + encodeURIComponent(name)
}

// publisher returns a function that sends a message and resolves to its outcome.
function publisher (connection, target) {
  const sender = connection.open_sender(target)
  const pending = new Map()
  for (const outcome of ['accepted', 'rejected', 'released']) {
    sender.on(outcome, ({ delivery }) => pending.get(delivery.id)(outcome))
  }
  return async (message) => {
    while (!sender.sendable()) await once(sender, 'sendable')
    return new Promise((resolve) => pending.set(sender.send(message).id, resolve))
  }
}

// consumer returns a receiver, and a function that resolves to the context of its next message.
async function consumer (connection, source, options = {}) {
  const receiver = connection.open_receiver({ source, ...options })
  const messages = on(receiver, 'message')
  await once(receiver, 'receiver_open')
  return { receiver, next: async () => (await messages.next()).value[0] }
}

async function roundTrip (connection, target, source = target, fields = {}) {
  const { receiver, next } = await consumer(connection, source)
  const message = { body: `for ${source}`, ...fields }
  assert.equal(await publisher(connection, target)(message), 'accepted')
  assert.deepEqual((await next()).message.body, message.body)
  await new Promise(setImmediate) // rhea would write the detach before the disposition
  receiver.close()
  await once(receiver, 'receiver_close')
}

await step('sasl', async (connection) => {
  const queue = await declare('rhea.sasl')
  await roundTrip(connection, queue)
  const anonymous = await connect({ username: 'anonymous' })
  await roundTrip(anonymous, queue)
  await close(anonymous)
  const wrong = dial({ ...guest, password: 'wrong' }).on('disconnected', () => {})
  assert.equal((await once(wrong, 'connection_error'))[0].error.condition, 'amqp:unauthorized-access')
  // Without a user name, rhea skips SASL, which RabbitMQ requires too.
  const bare = dial({}).on('connection_open', () => assert.fail('connected without SASL'))
  await new Promise((resolve) => bare.on('protocol_error', resolve).on('disconnected', resolve))
})

await step('addresses', async (connection) => {
  const queue = await declare('rhea a/b')
  await peer.bindQueue('rhea a/b', 'amq.direct', 'rhea key')
  await roundTrip(connection, queue)
  await roundTrip(connection, '/exchanges/amq.direct/rhea%20key', queue)
  await roundTrip(connection, { target: {} }, queue, { to: queue })
  const [{ sender }] = await once(connection.open_sender('/queues/rhea.missing'), 'sender_error')
  assert.equal(sender.error.condition, 'amqp:not-found')
  const [{ receiver }] = await once(connection.open_receiver({ source: '/queues/rhea.missing', credit_window: 0 }),
    'receiver_error')
  assert.equal(receiver.error.condition, 'amqp:not-found')
  await roundTrip(connection, queue) // the session has survived
})

await step('addresses-v1', async (connection) => {
  await roundTrip(connection, 'rhea.v1') // declares the queue
  await roundTrip(connection, '/queue/rhea.v1', '/amq/queue/rhea.v1')
  await roundTrip(connection, '/queue', 'rhea.v1', { subject: 'rhea.v1' })
  await roundTrip(connection, '/topic/rhea.eu', '/topic/rhea.*')
  await roundTrip(connection, '/exchange/amq.direct', '/exchange/amq.direct/rhea.v1', { subject: 'rhea.v1' })
})

await step('sections', async (connection) => {
  const queue = await declare('rhea.sections')
  const send = publisher(connection, queue)
  const { next } = await consumer(connection, queue)
  const fields = {
    message_id: 7, correlation_id: 'c', subject: 'ünï', content_type: 'text/plain', group_id: 'g', durable: true,
    creation_time: new Date(1700000000500), priority: 7, application_properties: { int: -1, none: null, float: 1.5 }
  }
  const { data_sections: data, sequence_section: sequence } = rhea.message
  const chunks = [Buffer.from('a'), Buffer.from('b')]
  for (const body of ['text', { list: [1, null] }, null, data(chunks), sequence([1, 'a'])]) {
    await send({ body, ...fields })
    const { message } = await next()
    assert.deepEqual(message.body?.content ?? message.body, body?.content ?? body)
    for (const name in fields) assert.deepEqual(message[name], fields[name], name)
  }
})

await step('publisher-outcomes', async (connection) => {
  const queue = await declare('rhea.full', 'classic', { maxLength: 1, overflow: 'reject-publish' })
  const send = publisher(connection, queue)
  assert.equal(await send({ body: 1 }), 'accepted')
  assert.equal(await send({ body: 2 }), 'rejected')
  assert.equal(await publisher(connection, '/exchanges/amq.direct/rhea.nowhere')({ body: 3 }), 'released')
})

await step('consumer-outcomes', async (connection) => {
  const dead = await consumer(connection, await declare('rhea.dead'))
  const queue = await declare('rhea.outcomes', 'quorum', { deadLetterExchange: '', deadLetterRoutingKey: 'rhea.dead' })
  const send = publisher(connection, queue)
  const { next } = await consumer(connection, queue, { autoaccept: false })
  const note = (text) => ({ 'x-opt-note': text })
  await send({ body: 'job', durable: true })
  let got = await next()
  got.delivery.release()
  got = await next()
  assert.deepEqual([got.message.first_acquirer ?? false, got.message.delivery_count ?? 0], [false, 0])
  got.delivery.modified({ delivery_failed: true, message_annotations: note('try again') })
  got = await next()
  assert.deepEqual([got.message.delivery_count, got.message.message_annotations['x-opt-note']], [1, 'try again'])
  got.delivery.modified({ undeliverable_here: true, message_annotations: note('hopeless') })
  got = await dead.next()
  assert.deepEqual([got.message.body, got.message.message_annotations['x-opt-note']], ['job', 'hopeless'])
  await send({ body: 'poison', durable: true })
  got = await next()
  got.delivery.reject({ condition: 'app:invalid', description: 'cannot parse' })
  got = await dead.next()
  assert.deepEqual([got.message.body, got.message.message_annotations['x-first-death-reason']], ['poison', 'rejected'])
})

await step('request-response', async (connection) => {
  const requests = await declare('rhea.requests')
  const server = await connect(guest)
  const reply = publisher(server, { target: {} })
  server.open_receiver(requests).on('message', ({ message }) =>
    reply({ to: message.reply_to, correlation_id: message.message_id, body: message.body ** 2 }))
  const request = publisher(connection, requests)
  const temporaryQueue = [{ dynamic: true, capabilities: ['temporary-queue'] }]
  const directReplyTo = [{ dynamic: true, capabilities: ['rabbitmq:volatile-queue'], expiry_policy: 'link-detach' },
    { snd_settle_mode: 1 }]
  for (const link of [temporaryQueue, directReplyTo]) {
    const { receiver, next } = await consumer(connection, ...link)
    await request({ message_id: 'r1', reply_to: receiver.source.address, body: 12 })
    const { message } = await next()
    assert.deepEqual([message.correlation_id, message.body], ['r1', 144])
  }
  await close(server)
})

// The messages exceed the link credit and both session windows several times.
await step('many-messages', async (connection) => {
  const count = 5000
  for (const mode of [0, 1]) { // unsettled, settled
    const address = await declare(`rhea.many.${mode}`, mode ? 'classic' : 'quorum')
    const { next } = await consumer(connection, address, { snd_settle_mode: mode })
    let sent = 0
    connection.open_sender({ target: address, snd_settle_mode: mode }).on('sendable', ({ sender }) => {
      while (sender.sendable() && sent < count) sender.send({ body: sent++, durable: true })
    })
    for (let n = 0; n < count; n++) assert.equal((await next()).message.body, n)
  }
})

await step('drain', async (connection) => {
  for (const type of ['classic', 'quorum']) {
    const queue = await declare('rhea.drain.' + type, type)
    const send = publisher(connection, queue)
    for (const body of [1, 2, 3]) await send({ body, durable: true })
    const { receiver } = await consumer(connection, queue, { credit_window: 0 })
    const bodies = []
    receiver.on('message', ({ message }) => bodies.push(message.body))
    for (const want of [[1, 2, 3], []]) {
      receiver.add_credit(10)
      receiver.drain_credit()
      await once(receiver, 'receiver_drained')
      assert.deepEqual([bodies.splice(0), receiver.credit], [want, 0])
    }
  }
})

// rhea reopens its window only between messages, so each must fit into half of it.
await step('large-messages', async (connection) => {
  const queue = await declare('rhea.large')
  const send = publisher(connection, queue)
  const bodies = Array.from({ length: 30 }, (_, n) => Buffer.alloc(60000 - 1999 * n, `body ${n}`))
  for (const body of bodies) await send({ body: rhea.message.data_section(body) })
  const { next } = await consumer(connection, queue)
  for (const body of bodies) assert.ok(body.equals((await next()).message.body.content))
}, { ...guest, max_frame_size: 512, session_buffer_size: 256 })

// rhea closes a connection that is silent for twice idle_time_out.
await step('idle-timeout', async (connection) => {
  await pause(5000)
  await roundTrip(connection, await declare('rhea.idle'))
}, { ...guest, idle_time_out: 2000 })

const tls = { transport: 'tls', port: tlsPort, servername: 'localhost', ca: readFileSync(authority) }
await step('tls', async (connection) => {
  const queue = await declare('rhea.tls')
  await roundTrip(connection, queue, queue, { body: 'x'.repeat(500000) })
  const own = { cert: readFileSync(certificate), key: readFileSync(key) }
  const external = await connect({ ...tls, ...own, enable_sasl_external: true })
  await roundTrip(external, queue)
  await close(external)
}, { ...guest, ...tls })

await step('stream', async (connection) => {
  const address = await declare('rhea.stream', 'stream')
  const send = publisher(connection, address)
  for (let n = 0; n < 10; n++) await send({ body: n, durable: true, application_properties: { n, odd: n % 2 === 1 } })
  async function expect (offsets, offset, filters = {}) {
    const filter = Object.fromEntries(Object.entries({ 'rabbitmq:stream-offset-spec': offset, ...filters })
      .map(([name, value]) => [name.replace('amqp:', ''), rhea.types.wrap_described(value, name)]))
    const { next } = await consumer(connection, { address, filter })
    for (const want of offsets) {
      const { message } = await next()
      assert.deepEqual([message.body, message.message_annotations['x-stream-offset']], [want, want])
    }
  }
  await expect([0, 1, 2], 'first')
  await expect([7, 8, 9], 7)
  await expect([5, 7, 9], 4, { 'amqp:application-properties-filter': { odd: true } })
  await expect([6, 8], 'first', { 'amqp:sql-filter': 'n > 4 AND NOT odd' })
})

await step('amqp-0-9-1', async (connection) => {
  const queue = await declare('rhea.interop')
  await publisher(connection, queue)({
    body: rhea.message.data_section(Buffer.from('from 1.0')), message_id: 'm1', durable: true,
    application_properties: { n: 1 }
  })
  const { content, properties } = await peer.get('rhea.interop', { noAck: true })
  assert.deepEqual([`${content}`, properties.messageId, properties.deliveryMode, properties.headers.n],
    ['from 1.0', 'm1', 2, 1])
  peer.sendToQueue('rhea.interop', Buffer.from('from 0-9-1'), { correlationId: 'c1', headers: { region: 'eu' } })
  const { message } = await (await consumer(connection, queue)).next()
  assert.deepEqual([`${message.body.content}`, message.correlation_id, message.application_properties],
    ['from 0-9-1', 'c1', { region: 'eu' }])
})

// An unsettled message is redelivered to the link that rhea attaches again by itself.
await step('reconnect', async (connection) => {
  const queue = await declare('rhea.reconnect')
  await peerConnection.close()
  const send = publisher(connection.on('disconnected', () => {}), queue)
  await send({ body: 'job', durable: true })
  const { next } = await consumer(connection, queue, { autoaccept: false })
  assert.equal((await next()).message.first_acquirer, true)
  console.log('close-connections')
  await once(process.stdin, 'data')
  process.stdin.destroy()
  const { message } = await next()
  assert.deepEqual([message.body, message.first_acquirer ?? false], ['job', false])
  assert.equal(await send({ body: 'after' }), 'accepted')
}, { ...guest, reconnect: true })
