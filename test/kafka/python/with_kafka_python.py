"""The steps of TestClients with kafka-python."""

import logging
from contextlib import closing
from itertools import islice
from logging.handlers import BufferingHandler

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from kafka.errors import KafkaTimeoutError, NoError

from calls import endpoint, record, security_protocol, serve


def connect(kind, **settings):
    return closing(kind(bootstrap_servers=endpoint["address"], security_protocol=security_protocol,
                        ssl_cafile=endpoint.get("ca"), sasl_mechanism="PLAIN", sasl_plain_username=endpoint["user"],
                        sasl_plain_password=endpoint["password"], api_version_auto_timeout_ms=10000, **settings))


def partitions(topic):
    # kafka-python retries a failed login, and reports the cause only in its log.
    log = BufferingHandler(10000)
    logging.getLogger("kafka").addHandler(log)
    with connect(KafkaProducer, max_block_ms=1000, enable_idempotence=False) as producer:
        while True:
            try:
                return len(producer.partitions_for(topic))
            except KafkaTimeoutError as timeout:
                for line in log.buffer:
                    if "Authentication failed" in line.getMessage():
                        raise RuntimeError(line.getMessage()) from timeout


def produce(topic, codec, records):
    with connect(KafkaProducer, enable_idempotence=True, compression_type=None if codec == "none" else codec) as producer:
        futures = [producer.send(topic, r["value"].encode(), r["key"].encode(), [("codec", r["header"].encode())],
                                 r["partition"]) for r in records]
        for future in futures:
            future.get()


def consume(topic, group, count):
    with connect(KafkaConsumer, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False,
                 isolation_level="read_committed") as consumer:
        consumer.subscribe([topic])
        records = [record(m.partition, m.offset, m.key, m.value, m.headers) for m in islice(consumer, count)]
        consumer.commit()
        return records


def offset_at(topic, millis):
    with connect(KafkaConsumer) as consumer:
        partition = TopicPartition(topic, 0)
        return consumer.offsets_for_times({partition: millis})[partition].offset


def init_transactions(name):
    global transactional
    transactional = connect(KafkaProducer, transactional_id=name).thing
    transactional.init_transactions()


def begin(topic, count, value, offset):
    transactional.begin_transaction()
    for partition in range(count):
        transactional.send(topic, value.encode(), partition=partition).get()
    transactional.send_offsets_to_transaction({TopicPartition(topic, 0): OffsetAndMetadata(offset, "", -1)}, topic)


def commit():
    transactional.commit_transaction()


def abort():
    transactional.abort_transaction()


def create_topic(topic, count, retention_millis):
    with connect(KafkaAdminClient) as admin:
        admin.create_topics([NewTopic(topic, count, 1, topic_configs={"retention.ms": retention_millis})])


def grow_topic(topic, count):
    with connect(KafkaAdminClient) as admin:
        admin.create_partitions({topic: NewPartitions(count)})


def retention(topic):
    with connect(KafkaAdminClient) as admin:
        [response] = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
        [(*_, entries)] = response.resources
        return {name: value for name, value, *_ in entries}["retention.ms"]


def delete_topic(topic):
    with connect(KafkaAdminClient) as admin:
        assert topic in admin.list_topics()
        assert "DELETE" in admin.describe_topics([topic])[0]["authorized_operations"]
        admin.delete_topics([topic])


def groups():
    with connect(KafkaAdminClient) as admin:
        return [name for name, *_ in admin.list_consumer_groups()]


def delete_group(group):
    with connect(KafkaAdminClient) as admin:
        assert admin.describe_consumer_groups([group])[0].members == []
        assert admin.delete_consumer_groups([group]) == [(group, NoError)]


serve(globals())
