// Tests of the installed npm package.
import assert from 'node:assert'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import http from 'node:http'
import { connect } from 'node:net'
import { test } from 'node:test'
import amqp from 'amqplib'
import { start } from 'leveret'

const definitions = {
  vhosts: [{ name: '/' }],
  queues: [{ name: 'reports', vhost: '/', durable: true }],
  parameters: [{ component: 'schedule', vhost: '/', name: 'nightly',
    value: { cron: '0 2 * * *', queue: 'reports', payload: 'report' } }],
}

test('virtual hosts are separate', async (t) => {
  const broker = await start({ test: t, definitions, enable: ['stomp', 'stream'] })
  assert.deepEqual(Object.keys(broker.urls), ['amqp', 'http', 'metrics', 'stomp', 'stream'])
  const [a, b] = await Promise.all([broker.vhost({ test: t }), broker.vhost({ test: t })])
  const channel = await (await amqp.connect(a.url)).createConfirmChannel() // the connection stays open
  await a.setFault('all', { on: 'publish', do: 'nack' })
  await a.clearFault('all')
  channel.sendToQueue('reports', Buffer.from('a'))
  await channel.waitForConfirms()
  t.mock.method(http, 'request', () => assert.fail('a tool such as nock would refuse this request'))
  assert.deepEqual([await a.queueLength('reports'), await b.queueLength('reports')], [1, 0])
  await b.stop() // and again when the test ends
})

test('a nightly schedule runs three times in three days', async (t) => {
  const broker = await start({ test: t, definitions })
  const channel = await (await amqp.connect(broker.url)).createChannel()
  let runs = 0
  const done = new Promise(resolve => channel.consume('reports', message => setTimeout(() => {
    channel.ack(message)
    if (++runs === 3) resolve()
  }, 5)))
  await channel.checkQueue('reports')
  const now = await broker.advanceClock(3 * 86_400_000, 30_000)
  await done
  assert.ok(now > Date.now() + 2 * 86_400_000)
  assert.equal((await channel.checkQueue('reports')).consumerCount, 1)
})

test('the hooks of a test run before the broker stops', async (t) => {
  const connection = await amqp.connect((await (await start({ test: t })).vhost({ test: t })).url)
  t.after(() => connection.close())
})

test('mistakes are named', async (t) => {
  await assert.rejects(start(t), /{ test: t }/)
  await assert.rejects(start({ enable: 'kafak' }), /did you mean kafka/)
  await assert.rejects(start({ plugins: ['kafka'] }), /unknown option plugins/)
  await assert.rejects(start({ binary: '/missing' }), /ENOENT/)
  await assert.rejects(start({ definitions: { queues: [{ name: 'q', vhost: 'missing' }] } }), /missing/)
})

for (const ending of ['', 'process.kill(process.pid, "SIGKILL")']) {
  test(`the broker ends with its runner: ${ending}`, async () => {
    const runner = spawn('node', ['-e', `require('leveret').start().then(broker => {
      console.log(new URL(broker.url).port)
      process.stdin.resume().on('end', () => { ${ending} })
    })`])
    const port = Number(await once(runner.stdout, 'data'))
    const socket = connect(port, '127.0.0.1').on('error', () => {}).resume()
    await once(socket, 'connect')
    runner.stdin.end()
    await new Promise(resolve => socket.on('close', resolve))
    await assert.rejects(once(connect(port, '127.0.0.1'), 'connect'), /ECONNREFUSED/)
  })
}
