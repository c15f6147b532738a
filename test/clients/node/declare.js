// Declares queues over AMQP 1.0, and compares each reply with the HTTP API. It reads the replies as
// rabbitmq-amqp-js-client 1.0.0 does: with rhea, and taking only the number 1 for true.
// Usage: declare.js PORT HTTP_ADDRESS
import assert from 'node:assert/strict'
import { once } from 'node:events'
import rhea from 'rhea'

const [port, api] = process.argv.slice(2)
const connection = rhea.connect({ host: '127.0.0.1', port, username: 'guest', password: 'guest', reconnect: false })
const pair = { name: 'pair', source: '/management', target: '/management', properties: { paired: true } }
const responses = connection.open_receiver(pair)
await once(responses, 'receiver_open')
const requests = connection.open_sender(pair)
await once(requests, 'sendable')

for (const [name, body] of Object.entries({
  classic: { durable: true },
  temporary: { durable: false, exclusive: true, auto_delete: true },
  quorum: { arguments: { 'x-queue-type': 'quorum', 'x-delivery-limit': 3 } },
  stream: { arguments: { 'x-queue-type': 'stream' } }
})) {
  requests.send({ message_id: name, subject: 'PUT', to: `/queues/${name}`, reply_to: '$me', body })
  const [{ message: { subject, body: reply } }] = await once(responses, 'message')
  assert.equal(subject, '201')
  const headers = { authorization: `Basic ${btoa('guest:guest')}` }
  const queue = await (await fetch(`http://${api}/api/queues/%2F/${name}`, { headers })).json()
  for (const flag of ['durable', 'exclusive', 'auto_delete']) assert.equal(reply[flag] === 1, queue[flag], flag)
  assert.deepEqual([reply.type, reply.arguments, reply.leader, reply.replicas],
    [queue.type, queue.arguments, queue.node, [queue.node]])
  console.log('ok', name)
}
connection.close()
