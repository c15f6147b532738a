"""The steps of TestClients with aiokafka."""

import asyncio
import ssl

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

from calls import endpoint, record, security_protocol, serve

tls = ssl.create_default_context(cafile=endpoint["ca"]) if "ca" in endpoint else None


def connect(kind, *topics, **settings):
    return kind(*topics, bootstrap_servers=endpoint["address"], security_protocol=security_protocol, ssl_context=tls,
                sasl_mechanism="PLAIN", sasl_plain_username=endpoint["user"], sasl_plain_password=endpoint["password"],
                **settings)


async def partitions(topic):
    async with connect(AIOKafkaProducer) as producer:
        return len(await producer.partitions_for(topic))


async def produce(topic, codec, records):
    compression = None if codec == "none" else codec
    async with connect(AIOKafkaProducer, enable_idempotence=True, compression_type=compression) as producer:
        await asyncio.gather(*[await producer.send(topic, r["value"].encode(), r["key"].encode(), r["partition"],
                                                   headers=[("codec", r["header"].encode())]) for r in records])


async def consume(topic, group, count):
    async with connect(AIOKafkaConsumer, topic, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False,
                       isolation_level="read_committed") as consumer:
        messages = [await consumer.getone() for _ in range(count)]
        await consumer.commit()
        return [record(m.partition, m.offset, m.key, m.value, m.headers) for m in messages]


async def offset_at(topic, millis):
    async with connect(AIOKafkaConsumer) as consumer:
        partition = TopicPartition(topic, 0)
        return (await consumer.offsets_for_times({partition: millis}))[partition].offset


async def init_transactions(name):
    global transactional
    transactional = connect(AIOKafkaProducer, transactional_id=name)
    await transactional.start()


async def begin(topic, count, value, offset):
    await transactional.begin_transaction()
    for partition in range(count):
        await transactional.send_and_wait(topic, value.encode(), partition=partition)
    await transactional.send_offsets_to_transaction({TopicPartition(topic, 0): offset}, topic)


async def commit():
    await transactional.commit_transaction()


async def abort():
    await transactional.abort_transaction()


def blocking(function):
    return lambda *arguments: loop.run_until_complete(function(*arguments))


loop = asyncio.new_event_loop()
serve({name: blocking(function) for name, function in globals().items()})
