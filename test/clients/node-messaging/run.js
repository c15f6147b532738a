// Runs the scenarios of MQTT.js or stomp.js once for each URL, and then exchanges a message with an AMQP client.
// Usage: run.js mqtt|stomp URL...
// NODE_EXTRA_CA_CERTS names the CA certificate.
import mqtt from 'mqtt'
import * as StompJs from '@stomp/stompjs'
import { once } from 'node:events'
import WebSocket from 'ws'
import { equal } from './check.js'
import * as mqttScenarios from './mqtt-scenarios.js'
import * as stompScenarios from './stomp-scenarios.js'

globalThis.WebSocket ??= WebSocket // built in since Node.js 22

async function replyWithAMQP () {
  console.log('reply-with-amqp')
  await once(process.stdin, 'data')
}

const [protocol, ...urls] = process.argv.slice(2)
const [library, { connect, scenarios }] = protocol === 'mqtt' ? [mqtt, mqttScenarios] : [StompJs, stompScenarios]

for (const [name, scenario] of Object.entries(scenarios)) {
  for (const url of urls) {
    await scenario(options => connect(library, url, options)).catch(cause => {
      throw new Error(`${name} at ${url}`, { cause })
    })
  }
  console.log('ok', name)
}

const c = await connect(library, urls[0])
if (protocol === 'mqtt') {
  await c.subscribeAsync('reply/js', { qos: 1 })
  await c.publishAsync('request/js', 'hello', { qos: 1 })
  await replyWithAMQP()
  equal((await c.messages.take()).text, 'hello to request.js')
  await c.endAsync()
} else {
  const inbox = await stompScenarios.subscribe(c, '/topic/reply.js')
  await stompScenarios.publish(c, { destination: '/topic/request.js', body: 'hello' })
  await replyWithAMQP()
  equal((await inbox.take()).body, 'hello to request.js')
  await c.deactivate()
}
console.log('ok amqp-0-9-1')
process.stdin.destroy()
