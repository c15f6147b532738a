package pcre

import (
	"strings"
	"testing"
)

func TestCheckCost(t *testing.T) {
	for _, expr := range []string{"", "(", `^(?!amq\.).*`, `^[\pL\d]{1,255}\.[a-z]{1,1000}$`, "[а-я]+",
		"^(" + strings.Repeat("[a-z]+-заказы|", 2000) + "x)$"} {
		if err := CheckCost(expr); err != nil {
			t.Errorf("%.40s: %v", expr, err)
		}
	}
	for _, expr := range []string{"(abcdefgh){1000}", strings.Repeat("a{1000}", 9000), strings.Repeat(`\pL`, 65),
		"(?i)" + strings.Repeat("[B-\U0001e943]", 65), "[^]" + strings.Repeat(`\][:alpha:]B-я`, 65) + "]",
		strings.Repeat("(", 2000) + strings.Repeat(")", 2000)} {
		if CheckCost(expr) == nil {
			t.Errorf("%.40s was accepted", expr)
		}
	}
}
