import { test } from 'node:test'
import { start } from 'leveret'

test('passes', async (t) => {
  await (await (await start({ test: t })).vhost({ test: t })).setFault('f', { on: 'ack', do: 'redeliver' })
})

test('fails', async (t) => {
  await (await start({ test: t })).queueLength('missing')
})
