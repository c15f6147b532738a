package config

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// LogOutputs configures the log outputs other than the console and the main file.
type LogOutputs struct {
	CategoryFiles  map[string]*CategoryFile // by category
	ExchangeOutput Output                   // the level and format for amq.rabbitmq.log
	Syslog         Syslog
	Journald       Journald
	AccessDir      string // directory of the HTTP access log; "" disables it
}

// CategoryFile is a file that receives the lines of one category, instead of all other outputs.
type CategoryFile struct {
	Name     string // relative to Log.Dir unless absolute; "" means no file
	Rotation Rotation
}

// Format holds the formatter options of an output. The zero value is RabbitMQ's default format.
type Format struct {
	TimeFormat  string // rfc3339_space, rfc3339_T, epoch_usecs, epoch_secs or lager_default
	LevelFormat string // lc, uc, lc3, uc3, lc4 or uc4
	SingleLine  bool
	Template    string         // plain text, with variables such as $msg
	FieldMap    [][2]string    // JSON: the old and new name of each field; "-" drops it, and "*" is all others
	Verbosity   map[string]int // JSON: the field verbosity, by level or "*"
	Colors      bool
	Escapes     map[string]string // terminal escape sequences, by level
}

// Syslog configures the syslog output.
type Syslog struct {
	Output
	Host      string
	Port      int
	Transport string // udp, tcp, tls or ssl
	RFC5424   bool   // use that format instead of RFC 3164
	Identity  string
	Facility  int
	Multiline bool // send a record of several lines as one message
	TLS       server.TLS
}

// Journald configures the output to systemd's journal.
type Journald struct {
	Output
	Socket string
	Fields string // as in log.journald.fields
}

// defaultRotation is the rotation of a log file if none is configured.
var defaultRotation = Rotation{Size: 10 << 20, Keep: 5}

func defaultLogOutputs() LogOutputs {
	return LogOutputs{
		Syslog: Syslog{Host: "localhost", Port: 514, Transport: "udp", Identity: "rabbit",
			Facility: slices.Index(facilities, "daemon"), TLS: server.TLS{VerifyPeer: true, Depth: defaultTLSDepth}},
		Journald: Journald{Socket: "/run/systemd/journal/socket",
			Fields: `SYSLOG_IDENTIFIER="rabbitmq-server" syslog_timestamp syslog_pid priority ERL_PID=pid`},
	}
}

var (
	logLevels     = []string{"debug", "info", "notice", "warning", "error", "critical", "alert", "emergency"}
	logCategories = []string{"connection", "channel", "queue", "mirroring", "federation", "upgrade", "ra", "user"}
	// facilities are the syslog facilities, in the order of their numbers (RFC 5424, section 6.2.1).
	facilities = strings.Fields(`kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert
		clock local0 local1 local2 local3 local4 local5 local6 local7`)
)

// logOutputKeys returns the keys of the formatters and of LogOutputs.
func logOutputKeys(l *Log) []key {
	all := slices.Concat([]key{
		{name: "log.exchange.level", set: level(&l.ExchangeOutput.Level)},
		{name: "log.exchange.formatter", set: boolChoice(&l.ExchangeOutput.JSON, "json", "plaintext")},
		{name: "log.journald", set: boolean(&l.Journald.Enabled)},
		{name: "log.journald.level", set: level(&l.Journald.Level)},
		{name: "log.journald.fields", set: nonEmptyString(&l.Journald.Fields)},
		{name: "log.console.use_colors", set: flag(&l.Console.Colors)},
		{name: "management.http_log_dir", set: nonEmptyString(&l.AccessDir)},
		{name: "http_dispatch.access_log_dir", set: nonEmptyString(&l.AccessDir)},
	},
		formatKeys("log.console", &l.Console.Format), formatKeys("log.file", &l.File.Format),
		formatKeys("log.exchange", &l.ExchangeOutput.Format), syslogKeys(&l.Syslog),
		rotationKeys("log.default", func() *Rotation { return &l.Rotation }))
	for _, name := range logLevels {
		all = append(all, key{name: "log.console.color_esc_seqs." + name, set: l.Console.escape})
	}
	for _, category := range logCategories {
		file := func() *CategoryFile { return l.categoryFile(category) }
		all = append(all, key{name: "log." + category + ".file", set: func(s Setting) error {
			if s.Value == "false" {
				return nil
			}
			return nonEmptyString(&file().Name)(s)
		}})
		all = append(all, rotationKeys("log."+category, func() *Rotation { return &file().Rotation })...)
	}
	return lenient(all...)
}

func (l *Log) categoryFile(category string) *CategoryFile {
	if l.CategoryFiles == nil {
		l.CategoryFiles = map[string]*CategoryFile{}
	}
	if l.CategoryFiles[category] == nil {
		l.CategoryFiles[category] = &CategoryFile{Rotation: defaultRotation}
	}
	return l.CategoryFiles[category]
}

// rotationKeys returns the keys for the rotation of a file. It calls r only if a key is set.
func rotationKeys(prefix string, r func() *Rotation) []key {
	p := prefix + ".rotation."
	return []key{
		{name: p + "size", set: func(s Setting) error {
			return quantity(&r().Size, units.Bytes, 0, math.MaxInt64)(s)
		}},
		{name: p + "count", set: func(s Setting) error { return integer(&r().Keep, 0, math.MaxInt32)(s) }},
		{name: p + "date", set: func(s Setting) error { return r().date(s) }},
		{name: p + "compress", set: func(s Setting) error { return boolean(&r().Compress)(s) }},
	}
}

func formatKeys(prefix string, f *Format) []key {
	p := prefix + ".formatter."
	return []key{
		{name: p + "time_format",
			set: oneOf(&f.TimeFormat, "rfc3339_space", "rfc3339_T", "epoch_usecs", "epoch_secs", "lager_default")},
		{name: p + "level_format", set: oneOf(&f.LevelFormat, "lc", "uc", "lc3", "uc3", "lc4", "uc4")},
		{name: p + "single_line", set: flag(&f.SingleLine)},
		{name: p + "plaintext.format", set: nonEmptyString(&f.Template)},
		{name: p + "json.field_map", set: f.fieldMap},
		{name: p + "json.verbosity_map", set: f.verbosityMap},
	}
}

// flag accepts on and off, and also true and false.
func flag(at *bool) setter {
	return func(s Setting) error {
		if boolean(at)(s) == nil {
			return nil
		}
		return boolChoice(at, "on", "off")(s)
	}
}

// fieldMap accepts words of the forms NAME, NAME:NEW, NAME:- and *:-.
func (f *Format) fieldMap(s Setting) error {
	var all [][2]string
	for word := range strings.FieldsSeq(s.Value) {
		from, to, renamed := strings.Cut(word, ":")
		if !renamed {
			to = from
		}
		if from == "" || to == "" || from == "*" && to != "-" {
			return s.errorf("must be a list such as: time:ts level msg pid:- *:-")
		}
		all = append(all, [2]string{from, to})
	}
	f.FieldMap = all
	return nil
}

// verbosityMap accepts words of the forms LEVEL:NUMBER and *:NUMBER.
func (f *Format) verbosityMap(s Setting) error {
	all := map[string]int{}
	for word := range strings.FieldsSeq(s.Value) {
		name, number, _ := strings.Cut(word, ":")
		n, err := strconv.Atoi(number)
		if err != nil || name != "*" && !slices.Contains(logLevels, name) {
			return s.errorf("must be a list such as: debug:2 info:1 *:0")
		}
		all[name] = n
	}
	f.Verbosity = all
	return nil
}

// escape sets the color of one level. As in RabbitMQ, \e and \033 stand for the escape character.
func (f *Format) escape(s Setting) error {
	if f.Escapes == nil {
		f.Escapes = map[string]string{}
	}
	f.Escapes[s.lastWord()] = strings.NewReplacer(`\e`, "\x1b", `\033`, "\x1b").Replace(s.Value)
	return nil
}

func syslogKeys(y *Syslog) []key {
	const p = "log.syslog"
	return slices.Concat([]key{
		{name: p, set: boolean(&y.Enabled)},
		{name: p + ".level", set: level(&y.Level)},
		{name: p + ".formatter", set: boolChoice(&y.JSON, "json", "plaintext")},
		{name: p + ".host", set: nonEmptyString(&y.Host)},
		{name: p + ".ip", set: ip(&y.Host)}, // sorts after host, and so takes precedence as in RabbitMQ
		{name: p + ".port", set: integer(&y.Port, 1, math.MaxUint16)},
		{name: p + ".transport", guards: true, set: oneOf(&y.Transport, "udp", "tcp", "tls", "ssl")},
		{name: p + ".protocol", set: boolChoice(&y.RFC5424, "rfc5424", "rfc3164")},
		{name: p + ".identity", set: nonEmptyString(&y.Identity)},
		{name: p + ".facility", set: y.facility},
		{name: p + ".multiline_mode", set: boolean(&y.Multiline)},
	}, formatKeys(p, &y.Format), syslogTLSKeys(p+".ssl_options", &y.TLS))
}

func (y *Syslog) facility(s Setting) error {
	if s.Value == "kernel" {
		s.Value = "kern"
	}
	err := s.checkOneOf(facilities...)
	if err == nil {
		y.Facility = slices.Index(facilities, s.Value)
	}
	return err
}

// syslogTLSKeys returns the keys of a TLS listener, with those that differ for a client replaced.
func syslogTLSKeys(prefix string, t *server.TLS) []key {
	p := prefix + "."
	own := slices.Concat(serverOnlyKeys(prefix),
		internal("only a TLS server uses it", p+"fail_if_no_peer_cert"),
		missing("the certificate of the syslog server must be valid for log.syslog.host",
			p+"{hostname_verification,sni}"),
		protection("Leveret cannot check the certificate of the syslog server against revocation lists",
			"trust only a dedicated CA in cacertfile and remove the setting", []string{"false"},
			p+"{crl_check,crl_sources.$index,crl_sources.$index.timeout,crl_sources.$index.path}"))
	return append(slices.DeleteFunc(guarding(allTLSKeys(prefix, t)...), func(k key) bool {
		return slices.ContainsFunc(own, func(o key) bool { return o.name == k.name })
	}), own...)
}

// finishLogOutputs disables the console if its lines would reach the journal a second time.
func (l *loader) finishLogOutputs() {
	o := &l.options.Log
	o.Syslog.TLS.KeyFile = cmp.Or(o.Syslog.TLS.KeyFile, o.Syslog.TLS.CertFile)
	toJournal := slices.ContainsFunc(l.variables, func(v string) bool { return strings.HasPrefix(v, "JOURNAL_STREAM=") })
	if o.Journald.Enabled && toJournal && !l.hasNonZero("log.console") {
		o.Console.Enabled = false
	}
}

// Schedule is a log rotation schedule: hourly at a given minute, or daily, weekly or monthly at a
// given time. The zero value means never.
type Schedule struct {
	enabled                    bool
	minute, hour, weekday, day int // -1 means any
}

var schedulePattern = lazyregexp.New(`^\$(?:W([0-6])|M(\d{1,2}))?(?:D(\d{1,2}))?(?:H(\d{1,2}))?$`)

// parseSchedule parses values such as $H30, $D0, $D12H30, $W0D23 or $M1D0, as RabbitMQ does.
func parseSchedule(text string) (Schedule, error) {
	if text == "" {
		return Schedule{}, nil
	}
	m := schedulePattern().FindStringSubmatch(text)
	if m == nil || text == "$" {
		return Schedule{}, errors.New("must be of the form $H30, $D0, $D12H30, $W0D23 or $M1D0")
	}
	at := func(group int) int {
		if n, err := strconv.Atoi(m[group]); err == nil {
			return n
		}
		return -1
	}
	s := Schedule{enabled: true, weekday: at(1), day: at(2), hour: at(3), minute: max(at(4), 0)}
	if s.weekday >= 0 || s.day >= 0 {
		s.hour = max(s.hour, 0)
	}
	if s.minute > 59 || s.hour > 23 || s.day == 0 || s.day > 31 {
		return Schedule{}, errors.New("time is out of range: minutes are 0 to 59, hours 0 to 23, and days " +
			"of the month 1 to 31")
	}
	return s, nil
}

// Next returns the first scheduled time after t, or the zero time if there is no schedule. A month that
// lacks the scheduled day uses its last.
func (s Schedule) Next(t time.Time) time.Time {
	if !s.enabled {
		return time.Time{}
	}
	n := time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), s.minute, 0, 0, t.Location())
	for !n.After(t) || s.hour >= 0 && n.Hour() != s.hour || s.weekday >= 0 && int(n.Weekday()) != s.weekday ||
		s.day > 0 && n.Day() != min(s.day, time.Date(n.Year(), n.Month()+1, 0, 0, 0, 0, 0, time.UTC).Day()) {
		n = n.Add(time.Hour)
	}
	return n
}
