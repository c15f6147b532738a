package main

import "time"

// A stopwatch samples the delivery latency of numbered messages. One goroutine may call sent while another calls
// received. A nil stopwatch ignores both.
type stopwatch struct{ sentAt, receivedAt []time.Time }

// sampleStride is a prime, so that the samples have all positions in a client's batches.
const sampleStride = 251

func newStopwatch(messages int) *stopwatch {
	samples := (messages + sampleStride - 1) / sampleStride
	return &stopwatch{make([]time.Time, samples), make([]time.Time, samples)}
}

func (s *stopwatch) sent(n int) {
	if s != nil && n%sampleStride == 0 {
		s.sentAt[n/sampleStride] = time.Now()
	}
}

func (s *stopwatch) received(n int) {
	if s != nil && n%sampleStride == 0 {
		s.receivedAt[n/sampleStride] = time.Now()
	}
}

// metrics returns the percentiles, once both goroutines are done.
func (s *stopwatch) metrics() []metric {
	samples := make([]time.Duration, len(s.sentAt))
	for i, at := range s.sentAt {
		samples[i] = s.receivedAt[i].Sub(at)
	}
	return latencyOf(samples).metrics("delivery")
}
