"""An exactly-once job: it turns orders into invoices, crashes in the middle of a transaction, and starts again."""
import multiprocessing
import os
import uuid

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

BROKER = {"bootstrap.servers": os.environ.get("KAFKA_BROKER", "127.0.0.1:9092")}
READER = {**BROKER, "isolation.level": "read_committed", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
ORDERS = 6


def job(name: str, crash_at: int) -> None:
    producer = Producer({**BROKER, "transactional.id": name})
    producer.init_transactions(60)  # fences the previous instance, and aborts its open transaction
    consumer = Consumer({**READER, "group.id": name, "group.instance.id": "worker-1"})
    consumer.subscribe([name + ".orders"])
    number = 0
    while number < ORDERS:
        order = consumer.poll()
        if order.error():
            raise KafkaException(order.error())
        number = int(order.value())
        producer.begin_transaction()
        producer.produce(name + ".invoices", str(number))
        # The position in the input commits together with the output.
        position = TopicPartition(order.topic(), order.partition(), order.offset() + 1)
        producer.send_offsets_to_transaction([position], consumer.consumer_group_metadata(), 60)
        if number == crash_at:
            producer.flush()
            print(f"the job crashes after writing invoice {number}", flush=True)
            os._exit(1)
        producer.commit_transaction(60)
    consumer.close()


def invoices(name: str, isolation: str) -> list[str]:
    consumer = Consumer({**READER, "group.id": "example.audit", "isolation.level": isolation, "enable.partition.eof": True})
    consumer.assign([TopicPartition(name + ".invoices", 0, 0)])
    found = []
    while not (record := consumer.poll()).error():
        found.append(record.value().decode())
    consumer.close()
    if record.error().code() != KafkaError._PARTITION_EOF:
        raise KafkaException(record.error())
    return found


def main() -> None:
    name = "example." + uuid.uuid4().hex[:8]
    admin, topics = AdminClient(BROKER), [name + ".orders", name + ".invoices"]
    for created in admin.create_topics([NewTopic(topic, 1, -1) for topic in topics]).values():
        created.result()
    shop = Producer(BROKER)
    for number in range(1, ORDERS + 1):
        shop.produce(name + ".orders", str(number))
    shop.flush()

    for crash_at in (4, 0):
        instance = multiprocessing.get_context("spawn").Process(target=job, args=(name, crash_at))
        instance.start()
        instance.join()

    for isolation in ("read_uncommitted", "read_committed"):
        print(isolation, "sees the invoices", *invoices(name, isolation))
    for deleted in admin.delete_topics(topics).values():
        deleted.result()


if __name__ == "__main__":
    main()
