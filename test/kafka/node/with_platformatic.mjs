// The steps of TestClients with @platformatic/kafka.

import fs from 'node:fs'
import { Admin, ConfigResourceTypes, Consumer, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import { endpoint, serve } from './calls.js'

const common = {
  clientId: 'platformatic',
  bootstrapBrokers: [endpoint.address],
  sasl: { mechanism: 'PLAIN', username: endpoint.user, password: endpoint.password },
  connectTimeout: 30000, // for a busy machine
  timeout: 30000,
  ...(endpoint.ca && { tls: { ca: fs.readFileSync(endpoint.ca) } }),
}

async function using(client, work) {
  try {
    return await work(client)
  } finally {
    await client.close()
  }
}

const administer = work => using(new Admin(common), work)
const producer = settings => new Producer({ ...common, idempotent: true, serializers: stringSerializers, ...settings })
const consumer = groupId => new Consumer({ ...common, groupId, deserializers: stringDeserializers, maxWaitTime: 500 })

let transactional, transaction

serve({
  partitions: topic => administer(async admin => (await admin.metadata({ topics: [topic] })).topics.get(topic).partitionsCount),

  produce: (topic, compression, records) => using(producer({ compression }), p => p.send({
    messages: records.map(({ partition, key, value, header }) => ({ topic, partition, key, value, headers: { codec: header } })),
  })),

  consume: (topic, group, count) => using(consumer(group), async c =>
    using(await c.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest', autocommit: false }), async stream => {
      const records = [], last = new Map()
      for await (const m of stream.iterator({ destroyOnReturn: false })) {
        records.push({ partition: m.partition, offset: m.offset, key: m.key, value: m.value, header: m.headers.get('codec') })
        last.set(m.partition, m)
        if (records.length === count) break
      }
      for (const m of last.values()) await m.commit()
      return records
    })),

  offset_at: (topic, millis) =>
    using(consumer(topic), async c => (await c.listOffsets({ topics: [topic], timestamp: BigInt(millis) })).get(topic)[0]),

  init_transactions: async transactionalId => { transactional = producer({ transactionalId }) },

  begin: (topic, length, value, offset) => using(consumer(topic), async c => {
    transaction = await transactional.beginTransaction()
    await transaction.send({ messages: Array.from({ length }, (_, partition) => ({ topic, partition, value })) })
    // The library takes the offset from a message that a member has consumed.
    await c.joinGroup({})
    await transaction.addConsumer(c)
    await transaction.addOffset({ topic, partition: 0, offset: BigInt(offset - 1), metadata: { consumer: c } })
  }),

  commit: () => transaction.commit(),

  abort: () => transaction.abort(),

  create_topic: (topic, partitions, value) =>
    administer(admin => admin.createTopics({ topics: [topic], partitions, configs: [{ name: 'retention.ms', value }] })),

  grow_topic: (name, count) => administer(admin => admin.createPartitions({ topics: [{ name, count, assignments: null }] })),

  retention: resourceName => administer(async admin => {
    const resources = [{ resourceType: ConfigResourceTypes.TOPIC, resourceName, configurationKeys: ['retention.ms'] }]
    return (await admin.describeConfigs({ resources }))[0].configs[0].value
  }),

  delete_topic: topic => administer(admin => admin.deleteTopics({ topics: [topic] })),

  groups: () => administer(async admin => [...(await admin.listGroups()).keys()]),

  delete_group: group => administer(admin => admin.deleteGroups({ groups: [group] })),
})
