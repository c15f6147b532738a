"""The job of TestStreamz."""

import time
from contextlib import closing

from confluent_kafka import Consumer, TopicPartition
from streamz import Stream

from calls import librdkafka, serve


def copy(source_topic, target_topic, codec, partitions):
    """Copies the new records in upper case, and returns when the job has committed the end of each partition."""
    batches = Stream.from_kafka_batched(
        source_topic, librdkafka(group_id=source_topic, auto_offset_reset="earliest"), poll_interval=0.1)
    sink = batches.flatten().map(bytes.upper).to_kafka(
        target_topic, librdkafka(enable_idempotence=True, compression_codec=codec))
    batches.start()
    with closing(Consumer(librdkafka(group_id=source_topic))) as watcher:
        for partition in [TopicPartition(source_topic, p) for p in range(partitions)]:
            _, end = watcher.get_watermark_offsets(partition)
            while watcher.committed([partition])[0].offset < end:
                time.sleep(0.05)
    batches.stop()
    sink.flush()
    sink.stopped = True


serve(globals())
