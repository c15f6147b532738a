// STOMP with stomp.js. The scenarios run in Node.js (run.js) and in a browser (test/browser).
import { allBytes, equal, failure, Inbox } from './check.js'

// connect returns a client with the inbox errors. It is rejected with the ERROR frame or the close event if the
// connection fails.
export function connect (StompJs, url, { versions, ...options } = {}) {
  const c = new StompJs.Client({
    brokerURL: url,
    connectHeaders: { login: 'guest', passcode: 'guest' },
    stompVersions: versions ? new StompJs.Versions(versions) : StompJs.Versions.default,
    reconnectDelay: 0,
    ...options
  })
  c.errors = new Inbox()
  return new Promise((resolve, reject) => {
    c.onConnect = () => resolve(c)
    c.onStompError = frame => { c.errors.put(frame); reject(frame) }
    c.onWebSocketClose = reject
    c.activate()
  })
}

let receipts = 0

// confirmed calls send with a receipt header, and waits for the receipt.
function confirmed (c, send) {
  const receipt = 'r' + receipts++
  return new Promise(resolve => {
    c.watchForReceipt(receipt, resolve)
    send({ receipt })
  })
}

export async function subscribe (c, destination, headers = {}) {
  const inbox = new Inbox()
  await confirmed(c, receipt => c.subscribe(destination, inbox.put, { ...headers, ...receipt }))
  return inbox
}

export function publish (c, message) {
  return confirmed(c, receipt => c.publish({ ...message, headers: { ...message.headers, ...receipt } }))
}

// scenarios maps a name to a function. Its parameter connects with the given options.
export const scenarios = {
  async versions (dial) {
    for (const version of ['1.0', '1.1', '1.2']) {
      const c = await dial({ versions: [version] })
      const inbox = await subscribe(c, '/topic/v.*')
      await publish(c, { destination: '/topic/v.x', body: 'grüße' })
      equal([c.connectedVersion, c.webSocket.protocol, (await inbox.take()).body],
        [version, `v${version.replace('.', '')}.stomp`, 'grüße'])
      await c.deactivate()
    }
  },

  async 'headers-and-bodies' (dial) {
    const c = await dial({ splitLargeFrames: true })
    const inbox = await subscribe(c, '/topic/bodies')
    const [binaryBody, body] = [allBytes(70000), 'x'.repeat(1 << 20)]
    await publish(c, { destination: '/topic/bodies', binaryBody, headers: { escaped: 'a:line\nbreak' } })
    await publish(c, { destination: '/topic/bodies', body })
    const m = await inbox.take()
    equal([m.headers.escaped, [...m.binaryBody]], ['a:line\nbreak', [...binaryBody]])
    equal((await inbox.take()).body, body)
    await c.deactivate()
  },

  async acknowledgements (dial) {
    const c = await dial()
    const inbox = await subscribe(c, '/topic/work', { ack: 'client', 'prefetch-count': 1 })
    for (const body of '12') await publish(c, { destination: '/topic/work', body })
    for (const [want, settle] of [[['1', 'false'], 'nack'], [['1', 'true'], 'ack'], [['2', 'false'], 'ack']]) {
      const m = await inbox.take()
      equal([m.body, m.headers.redelivered], want)
      m[settle]()
    }
    await c.deactivate()
  },

  async transactions (dial) {
    const c = await dial()
    const inbox = await subscribe(c, '/topic/tx')
    for (const end of ['abort', 'commit']) {
      const tx = c.begin()
      c.publish({ destination: '/topic/tx', body: end, headers: { transaction: tx.id } })
      tx[end]()
    }
    equal((await inbox.take()).body, 'commit')
    await c.deactivate()
  },

  async 'request-response' (dial) {
    const replies = new Inbox()
    const [server, c] = [await dial(), await dial({ onUnhandledMessage: replies.put })]
    const requests = await subscribe(server, '/topic/rpc')
    c.publish({ destination: '/topic/rpc', headers: { 'reply-to': '/temp-queue/replies' } })
    server.publish({ destination: (await requests.take()).headers['reply-to'], body: 'pong' })
    equal((await replies.take()).body, 'pong')
    await Promise.all([server.deactivate(), c.deactivate()])
  },

  async errors (dial) {
    const c = await dial()
    c.subscribe('/amq/queue/missing', () => {})
    equal((await c.errors.take()).headers.message, 'not_found')
    await c.deactivate()
    const refusal = await failure(dial({ connectHeaders: { login: 'guest', passcode: 'guest', host: 'missing' } }))
    equal(refusal.headers.message, 'Bad CONNECT')
  }
}
