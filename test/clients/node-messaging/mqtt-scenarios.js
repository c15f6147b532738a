// MQTT with MQTT.js. The scenarios run in Node.js (run.js) and in a browser (test/browser).
import { equal, failure, Inbox } from './check.js'

// connect returns a client with the inboxes messages and disconnects. It is rejected if the connection fails.
export function connect (mqtt, url, options = {}) {
  const c = mqtt.connect(url, {
    protocolVersion: 5, username: 'guest', password: 'guest', reconnectPeriod: 0, ...options
  })
  Object.assign(c, { messages: new Inbox(), disconnects: new Inbox() })
  c.on('message', (topic, payload, packet) => c.messages.put({ ...packet, text: payload.toString() }))
  c.on('disconnect', c.disconnects.put)
  return new Promise((resolve, reject) => {
    c.on('connect', connack => resolve(Object.assign(c, { connack })))
    c.on('error', reject)
    c.on('close', () => reject(new Error('closed')))
  })
}

// scenarios maps a name to a function. Its parameter connects with the given options.
export const scenarios = {
  async versions (dial) {
    for (const version of [{ protocolVersion: 3, protocolId: 'MQIsdp' }, { protocolVersion: 4 }, {}]) {
      const c = await dial(version)
      await c.subscribeAsync('qos/+', { qos: 2 })
      for (const qos of [0, 1, 2]) {
        await c.publishAsync('qos/' + qos, 'grüße', { qos })
        const m = await c.messages.take()
        equal([m.topic, m.qos, m.text], ['qos/' + qos, qos, 'grüße'])
      }
      await c.endAsync()
    }
  },

  async properties (dial) {
    const c = await dial({ autoUseTopicAlias: true, autoAssignTopicAlias: true, properties: { topicAliasMaximum: 4 } })
    await c.subscribeAsync('v1.0/#', { qos: 1, properties: { subscriptionIdentifier: 7 } })
    const properties = { contentType: 'text/plain', responseTopic: 'a/b', userProperties: { k: ['1', '2'] } }
    for (const text of ['defines the alias', 'uses the alias']) {
      await c.publishAsync('v1.0/x', text, { qos: 1, properties: { ...properties } })
      const m = await c.messages.take()
      const p = m.properties
      equal([m.text, p.contentType, p.responseTopic, p.userProperties, p.subscriptionIdentifier],
        [text, 'text/plain', 'a/b', properties.userProperties, 7])
    }
    await c.endAsync()
  },

  async 'many-and-large' (dial) {
    const c = await dial()
    await c.subscribeAsync('load', { qos: 1 })
    const texts = [...Array.from({ length: 300 }, (_, i) => 'x'.repeat(i)), 'y'.repeat(1 << 20)]
    await Promise.all(texts.map(text => c.publishAsync('load', text, { qos: 1 })))
    for (const text of texts) equal((await c.messages.take()).text, text)
    await c.endAsync()
  },

  async retained (dial) {
    const c = await dial()
    await c.publishAsync('room/1/temperature', '21', { qos: 1, retain: true })
    await c.subscribeAsync('room/+/temperature')
    const m = await c.messages.take()
    equal([m.topic, m.text, m.retain], ['room/1/temperature', '21', true])
    await c.publishAsync(m.topic, '', { qos: 1, retain: true })
    await c.endAsync()
  },

  async session (dial) {
    const persistent = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 600 } }
    const [first, publisher] = [await dial(persistent), await dial()]
    await first.subscribeAsync('commands', { qos: 1 })
    await first.endAsync()
    await publisher.publishAsync('commands', 'while offline', { qos: 1 })
    const second = await dial(persistent)
    equal([second.connack.sessionPresent, (await second.messages.take()).text], [true, 'while offline'])
    const third = await dial({ clientId: 'device' })
    equal([third.connack.sessionPresent, (await second.disconnects.take()).reasonCode], [false, 0x8e])
    await Promise.all([second.endAsync(true), third.endAsync(), publisher.endAsync()])
  },

  async will (dial) {
    const [observer, c] = [await dial(), await dial({ will: { topic: 'status', payload: 'lost', qos: 1 } })]
    await observer.subscribeAsync('status', { qos: 1 })
    await c.endAsync(true) // without DISCONNECT
    equal((await observer.messages.take()).text, 'lost')
    await observer.endAsync()
  },

  async shared (dial) {
    const [workers, jobs] = [[await dial(), await dial()], new Inbox()]
    for (const w of workers) {
      w.on('message', (_, payload) => jobs.put(payload.toString()))
      await w.subscribeAsync('$share/workers/jobs', { qos: 1 })
    }
    const [sent, got] = [[...'0123456789'], []]
    for (const job of sent) await workers[0].publishAsync('jobs', job, { qos: 1 })
    while (got.length < sent.length) got.push(await jobs.take())
    equal(got.sort(), sent)
    await Promise.all(workers.map(w => w.endAsync()))
  },

  async refused (dial) {
    equal((await failure(dial({ clientId: 'x'.repeat(300) }))).code, 0x85) // client identifier not valid
  }
}
