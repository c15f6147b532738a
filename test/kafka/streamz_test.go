package kafka

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// TestStreamz runs a streamz job that copies a topic in upper case, once for each codec. Each run must resume
// at the offsets that the previous one has committed. streamz has no administration or offsets by time.
func TestStreamz(t *testing.T) {
	t.Parallel()
	for protocol, e := range startBroker(t) {
		t.Run(protocol, func(t *testing.T) {
			in, out, f := protocol+".in", protocol+".out", franz{t, e}
			must(t, "create a topic", f.createTopic(in, partitions, retentionMillis))
			must(t, "create a topic", f.createTopic(out, 1, retentionMillis))
			job := openPython("with_streamz.py")(t, e).(script)
			for round, codec := range allCodecs {
				var records []record
				var want, got []string
				for p := range int32(partitions) {
					value := fmt.Sprint(codec, p, strings.Repeat(" value", 100))
					records = append(records, record{Partition: p, Value: value})
					want = append(want, strings.ToUpper(value))
				}
				must(t, "produce", f.produce(in, codec, records))
				must(t, "run the job", job.call(nil, "copy", in, out, codec, partitions))
				copies, err := f.consume(out, out, partitions)
				must(t, "consume", err)
				for _, r := range copies {
					got = append(got, r.Value)
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Fatalf("the job wrote %.20q, want %.20q", got, want)
				}
				offsets, err := f.admin().FetchOffsets(limited(t), in)
				must(t, "fetch the job's offsets", err)
				offsets.Each(func(o kadm.OffsetResponse) {
					if o.At != int64(round+1) {
						t.Fatalf("the job has committed %d in partition %d, want %d", o.At, o.Partition, round+1)
					}
				})
			}
		})
	}
}
