// The steps of TestClients with kafkajs.
'use strict'

const fs = require('node:fs')
const { Kafka, CompressionTypes, ConfigResourceTypes, Partitioners, logLevel } = require('kafkajs')
const { endpoint, serve } = require('./calls.js')

const kafka = new Kafka({
  brokers: [endpoint.address],
  ssl: endpoint.ca && { ca: fs.readFileSync(endpoint.ca) },
  sasl: { mechanism: 'plain', username: endpoint.user, password: endpoint.password },
  connectionTimeout: 30000, // the default of one second is too short for a busy machine
  logLevel: logLevel.WARN,
  logCreator: () => ({ log }) => console.error(JSON.stringify(log)),
})

async function using(client, work) {
  try {
    await client.connect()
    return await work(client)
  } finally {
    await client.disconnect()
  }
}

const administer = work => using(kafka.admin(), work)
const producer = settings =>
  kafka.producer({ idempotent: true, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner, ...settings })

let transactional, transaction

const functions = {
  partitions: topic =>
    administer(async admin => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length),

  produce: (topic, codec, records) => using(producer(), p => p.send({
    topic,
    compression: { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[codec],
    messages: records.map(({ partition, key, value, header }) => ({ partition, key, value, headers: { codec: header } })),
  })),

  // The consumer commits after each batch, and disconnect waits for that.
  consume: (topic, groupId, count) => using(kafka.consumer({ groupId, maxWaitTimeInMs: 500 }), async consumer => {
    await consumer.subscribe({ topic, fromBeginning: true })
    const records = []
    return new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
      consumer.run({
        eachMessage: async ({ partition, message: m }) => {
          records.push({ partition, offset: Number(m.offset), key: `${m.key}`, value: `${m.value}`, header: `${m.headers.codec}` })
          if (records.length === count) resolve(records)
        },
      }).catch(reject)
    })
  }),

  offset_at: (topic, millis) =>
    administer(async admin => Number((await admin.fetchTopicOffsetsByTimestamp(topic, millis))[0].offset)),

  init_transactions: transactionalId => (transactional = producer({ transactionalId })).connect(),

  begin: async (topic, length, value, offset) => {
    transaction = await transactional.transaction()
    await transaction.send({ topic, messages: Array.from({ length }, (_, partition) => ({ partition, value })) })
    await transaction.sendOffsets({ consumerGroupId: topic, topics: [{ topic, partitions: [{ partition: 0, offset }] }] })
  },

  commit: () => transaction.commit(),

  abort: () => transaction.abort(),

  create_topic: (topic, numPartitions, retention) => administer(admin =>
    admin.createTopics({ topics: [{ topic, numPartitions, configEntries: [{ name: 'retention.ms', value: retention }] }] })),

  grow_topic: (topic, count) => administer(admin => admin.createPartitions({ topicPartitions: [{ topic, count }] })),

  retention: name => administer(async admin => {
    const { resources } = await admin.describeConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name }] })
    return resources[0].configEntries.find(entry => entry.configName === 'retention.ms').configValue
  }),

  delete_topic: topic => administer(admin => admin.deleteTopics({ topics: [topic] })),

  groups: () => administer(async admin => (await admin.listGroups()).groups.map(group => group.groupId)),

  delete_group: group => administer(admin => admin.deleteGroups([group])),
}

serve(functions)
