package broker

import "github.com/leveretmq/leveret/queue"

// rateKeys holds the policy keys that together describe one rate limit.
type rateKeys struct{ count, period, burst string }

var allRateKeys = [...]rateKeys{
	{"delivery-rate", "delivery-rate-period", "delivery-burst"},
	{"group-rate", "group-rate-period", "group-burst"},
}

func (k *rateKeys) read(definition map[string]any) (r queue.Rate) {
	r.Count, _ = definition[k.count].(int64)
	r.Burst, _ = definition[k.burst].(int64)
	ms, _ := definition[k.period].(int64)
	if ms <= 0 {
		ms = 1000
	}
	r.Period = queue.Milliseconds(ms)
	return r
}

// mergeRates corrects the rate limits in merged, which has the lower number of each key of two
// definitions, so that the limits of both hold. A count has a meaning only with its own period, and
// the default burst of one definition also limits the burst of the other.
func mergeRates(merged, policy, operator map[string]any) {
	for _, k := range allRateKeys {
		slower, faster := operator, policy
		if k.read(policy).Slower(k.read(operator)) {
			slower, faster = policy, operator
		}
		for _, key := range []string{k.count, k.period} {
			if delete(merged, key); slower[key] != nil {
				merged[key] = slower[key]
			}
		}
		for _, r := range []queue.Rate{k.read(slower), k.read(faster)} {
			if r.Count > 0 && r.BucketSize() < k.read(merged).Burst {
				delete(merged, k.burst)
			}
		}
	}
}
