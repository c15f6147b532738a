/** @jest-environment leveret/jest */
const { start } = require('leveret')

test('passes', async () => {
  jest.useFakeTimers()
  await (await start()).stop()
  jest.useRealTimers()
})

test('fails', async () => {
  await (await start()).queueLength('missing')
})
