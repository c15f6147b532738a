package mgmt

import (
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// watchNameFilter parses the query parameters "name" and "use_regex" of a watch request. It returns
// a constructor, because each scan of a stream gets its own time limit for the regular expression.
func (c *request) watchNameFilter() (newFilter func() *page, err error) {
	name := c.query.Get("name")
	var match func(string) bool
	if name != "" && c.query.Get("use_regex") == "true" {
		if len(name) > maxRegexBytes {
			return nil, badField("name", "is longer than 1024 bytes")
		}
		if match, err = broker.Matcher("(?i)" + name); err != nil {
			return nil, badField("name", "is not a valid regular expression")
		}
	}
	name = strings.ToLower(name)
	return func() *page { return &page{name: name, match: match, deadline: time.Now().Add(regexTimeout)} }, nil
}
