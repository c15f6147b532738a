"""The steps of TestClients with confluent-kafka."""

from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

from calls import librdkafka, record, serve


def partitions(topic):
    # librdkafka retries a failed login, and reports the cause only to the error callback.
    errors = []
    client = AdminClient(librdkafka() | {"error_cb": errors.append})
    while True:
        try:
            return len(client.list_topics(topic, timeout=1).topics[topic].partitions)
        except KafkaException:
            client.poll(0)
            for error in errors:
                if error.code() == KafkaError._AUTHENTICATION:
                    raise KafkaException(error)


def produce(topic, codec, records):
    results = []
    producer = Producer(librdkafka(enable_idempotence=True, compression_codec=codec))
    for r in records:
        producer.produce(topic, r["value"], r["key"], r["partition"], headers={"codec": r["header"]},
                         on_delivery=lambda error, _: results.append(error))
    producer.flush()
    assert results == [None] * len(records), results


def consume(topic, group, count):
    with closing(Consumer(librdkafka(group_id=group, auto_offset_reset="earliest", enable_auto_commit=False))) as consumer:
        consumer.subscribe([topic])
        records = []
        while len(records) < count:
            m = consumer.poll()
            if m.error():
                raise KafkaException(m.error())
            records.append(record(m.partition(), m.offset(), m.key(), m.value(), m.headers()))
        consumer.commit(asynchronous=False)
        return records


def offset_at(topic, millis):
    with closing(Consumer(librdkafka(group_id=topic))) as consumer:
        return consumer.offsets_for_times([TopicPartition(topic, 0, millis)])[0].offset


def init_transactions(name):
    global transactional
    transactional = Producer(librdkafka(transactional_id=name))
    transactional.init_transactions()


def begin(topic, count, value, offset):
    transactional.begin_transaction()
    for partition in range(count):
        transactional.produce(topic, value, partition=partition)
    transactional.flush()
    with closing(Consumer(librdkafka(group_id=topic))) as consumer:
        transactional.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], consumer.consumer_group_metadata())


def commit():
    transactional.commit_transaction()


def abort():
    transactional.abort_transaction()


def administer(method, argument):
    client = AdminClient(librdkafka())
    [future] = method(client, [argument]).values()
    return future.result()


def create_topic(topic, count, retention_millis):
    administer(AdminClient.create_topics, NewTopic(topic, count, config={"retention.ms": retention_millis}))


def grow_topic(topic, count):
    administer(AdminClient.create_partitions, NewPartitions(topic, count))


def retention(topic):
    return administer(AdminClient.describe_configs, ConfigResource("topic", topic))["retention.ms"].value


def delete_topic(topic):
    administer(AdminClient.delete_topics, topic)


def groups():
    client = AdminClient(librdkafka())
    listed = client.list_consumer_groups().result()
    assert not listed.errors, listed.errors
    return [group.group_id for group in listed.valid]


def delete_group(group):
    assert administer(AdminClient.describe_consumer_groups, group).members == []
    administer(AdminClient.delete_consumer_groups, group)


serve(globals())
