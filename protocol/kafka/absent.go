package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// absentAPIs returns the APIs of features that Leveret lacks. Kafka advertises them even while the feature is off, so
// clients and tools expect these responses.
func absentAPIs() []api {
	noACLs := new("ACLs are not supported; use Leveret's permissions.")
	return []api{
		newAPI(0, 3, func(*conn, *kmsg.DescribeACLsRequest) *kmsg.DescribeACLsResponse {
			return &kmsg.DescribeACLsResponse{ErrorCode: codeSecurityDisabled, ErrorMessage: noACLs}
		}),
		newAPI(0, 3, func(_ *conn, r *kmsg.CreateACLsRequest) *kmsg.CreateACLsResponse {
			refusal := []kmsg.CreateACLsResponseResult{{ErrorCode: codeSecurityDisabled, ErrorMessage: noACLs}}
			return &kmsg.CreateACLsResponse{Results: slices.Repeat(refusal, len(r.Creations))}
		}),
		newAPI(0, 3, func(_ *conn, r *kmsg.DeleteACLsRequest) *kmsg.DeleteACLsResponse {
			refusal := []kmsg.DeleteACLsResponseResult{{ErrorCode: codeSecurityDisabled, ErrorMessage: noACLs}}
			return &kmsg.DeleteACLsResponse{Results: slices.Repeat(refusal, len(r.Filters))}
		}),
		newAPI(0, 1, func(*conn, *kmsg.DescribeClientQuotasRequest) *kmsg.DescribeClientQuotasResponse {
			return &kmsg.DescribeClientQuotasResponse{Entries: []kmsg.DescribeClientQuotasResponseEntry{}}
		}),
		newAPI(0, 1, refuseClientQuotas),
		// librdkafka reports no error unless version 1 is advertised.
		newAPI(0, 1, func(c *conn, _ *kmsg.ConsumerGroupHeartbeatRequest) *kmsg.ConsumerGroupHeartbeatResponse {
			err := errorf(codeUnsupportedVersion, "group.protocol=consumer is not supported; set group.protocol=classic")
			c.warnOnce("request refused", "err", err)
			return &kmsg.ConsumerGroupHeartbeatResponse{ErrorCode: codeOf(err), ErrorMessage: messageOf(err)}
		}),
	}
}

// refuseClientQuotas repeats each entity, because clients find their results by it.
func refuseClientQuotas(_ *conn, r *kmsg.AlterClientQuotasRequest) *kmsg.AlterClientQuotasResponse {
	refusal := []kmsg.AlterClientQuotasResponseEntry{
		{ErrorCode: codeInvalidRequest, ErrorMessage: new("Client quotas are not supported.")}}
	results := slices.Repeat(refusal, len(r.Entries))
	for i, entry := range r.Entries {
		for _, e := range entry.Entity {
			results[i].Entity = append(results[i].Entity,
				kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
	}
	return &kmsg.AlterClientQuotasResponse{Entries: results}
}
