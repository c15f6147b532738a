package logs

import (
	"log/slog"
	"math"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// levelNone is above every level, so it disables logging.
const levelNone = slog.Level(math.MaxInt32)

// Level converts a RabbitMQ log level name to a slog.Level. An empty or unknown name means info.
func Level(name string) slog.Level {
	switch name {
	case "debug":
		return slog.LevelDebug
	case "notice":
		return slog.LevelInfo + 2
	case "warning":
		return slog.LevelWarn
	case "error":
		return slog.LevelError
	case "critical":
		return slog.LevelError + 4
	case "alert":
		return slog.LevelError + 8
	case "emergency":
		return slog.LevelError + 12
	case "none":
		return levelNone
	}
	return slog.LevelInfo
}

// levelName returns the highest RabbitMQ level that is not above l.
func levelName(l slog.Level) string {
	for _, name := range []string{"emergency", "alert", "critical", "error", "warning", "notice", "info"} {
		if l >= Level(name) {
			return name
		}
	}
	return "debug"
}

// levels holds the minimum levels to log. It is immutable; SetLevels replaces it.
type levels struct {
	outputs    [outputCount]string // "" means unset
	categories map[string]string   // by domain
	general    string              // for all other domains; "" means unset
}

func newLevels(o config.Log) *levels {
	return &levels{outputs: [outputCount]string{consoleOutput: o.Console.Level, fileOutput: o.File.Level,
		exchangeOutput: o.ExchangeOutput.Level, syslogOutput: o.Syslog.Level, journalOutput: o.Journald.Level},
		categories: o.Categories, general: o.Level}
}

// enabled reports whether a record is written to an output. Its level must reach both the output's
// level and the domain's level. If neither is set, it must reach info.
func (l *levels) enabled(output int, domain string, level slog.Level) bool {
	category, set := l.categories[domain]
	if !set {
		category = l.general
	}
	if own := l.outputs[output]; own != "" {
		return level >= Level(own) && (category == "" || level >= Level(category))
	}
	return level >= Level(category)
}
