package testcluster

import (
	"fmt"
	"strconv"
	"strings"
)

// Metric returns the value of a metric without labels.
func (n *Node) Metric(name string) (float64, error) {
	body, err := n.Request("GET", ":15692/metrics", "")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(body)) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("the node has no metric %s", name)
}
