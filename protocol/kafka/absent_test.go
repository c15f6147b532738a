package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestClientQuotasAreRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		got := call[*kmsg.AlterClientQuotasResponse](f.connect(), &kmsg.AlterClientQuotasRequest{Version: 1,
			Entries: []kmsg.AlterClientQuotasRequestEntry{
				{Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: new("u")}}}}}).Entries[0]
		testkit.Equal(t, "result", [2]any{got.ErrorCode, *got.Entity[0].Name}, [2]any{codeInvalidRequest, "u"})
	})
}
