package message

import (
	"encoding/json"
	"math"
	"testing"
)

func TestAppendJSON(t *testing.T) {
	table := Table{{Name: "whole", Value: 5.0}, {Name: "none", Value: math.NaN()},
		{Name: "least", Value: float32(math.Inf(-1))},
		{Name: "n", Value: int8(-3)}, {Name: "d", Value: Decimal{Scale: 2, Value: 314}},
		{Name: "at", Value: Timestamp(7)},
		{Name: "all", Value: Array{nil, true, []byte("a\xff"), Table{}, "\"\n\x01"}}}
	want := `{"whole":5.0,"none":"NaN","least":"-Inf","n":-3,"d":3.14,"at":7,"all":[null,true,"a` + "\ufffd" + `",{},"\"\n\u0001"]}`
	if got := AppendJSON(nil, table); string(got) != want || !json.Valid(got) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
