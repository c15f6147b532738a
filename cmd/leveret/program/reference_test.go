package program

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var update = flag.Bool("update", false, "rewrite the generated pages in docs")

const referencePath = "../../../docs/reference/cli-reference.md"

const referenceIntro = `# CLI reference

<!-- Generated from the help texts by "go generate ./cmd/leveret". Do not edit. -->

This page lists every command and flag of the leveret binary, with the text that its help prints.
[Command-line tools](cli.md) explains how the tools find a node and how they differ from RabbitMQ's.
The flags of a tool, such as leveret ctl, apply to all its commands. Commands that tools share appear only once.

`

// referenceWidth is the column at which flag descriptions are wrapped.
const referenceWidth = 110

// TestCLIReference checks that docs/reference/cli-reference.md matches the command tree. With -update, it
// rewrites the page.
func TestCLIReference(t *testing.T) {
	want := cliReference(t)
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if strings.ReplaceAll(string(got), "\r\n", "\n") != want { // Git may check out CRLF on Windows
		t.Error(`docs/reference/cli-reference.md is out of date; run "go generate ./cmd/leveret"`)
	}
}

// TestCLIReferenceIsMachineIndependent checks that no help text or flag default comes from the
// environment or the working directory.
func TestCLIReferenceIsMachineIndependent(t *testing.T) {
	want := cliReference(t)
	dir := t.TempDir()
	t.Chdir(dir)
	for _, name := range []string{"HOME", "USERPROFILE", "RABBITMQ_MNESIA_DIR", "RABBITMQ_CONFIG_FILE"} {
		t.Setenv(name, dir)
	}
	t.Setenv("RABBITMQ_NODENAME", "other@elsewhere")
	if cliReference(t) != want {
		t.Error("the help depends on the environment or the working directory")
	}
}

// cliReference returns the contents of docs/reference/cli-reference.md.
func cliReference(t *testing.T) string {
	root := new(Process).rootCommand()
	w := &referenceWriter{t: t, firstUse: map[string]*cobra.Command{}}
	w.WriteString(referenceIntro)
	w.writeIndex(root)
	for _, c := range visibleCommands(root) {
		w.writeCommand(c, "##")
	}
	return w.String()
}

// referenceWriter renders commands as Markdown.
type referenceWriter struct {
	strings.Builder
	t *testing.T
	// firstUse maps the name and help of a command to the first tool's copy of it. Several tools
	// share commands such as status, and the page describes each only once.
	firstUse map[string]*cobra.Command
}

// writeCommand writes the section for c, followed by those of its subcommands.
func (w *referenceWriter) writeCommand(c *cobra.Command, heading string) {
	fmt.Fprintf(w, "\n%s %s\n\n", heading, c.CommandPath())
	fmt.Fprintf(w, "```text\n%s\n```\n", w.helpOf(c))
	for _, sub := range w.writeIndex(c) {
		w.writeCommand(sub, heading+"#")
	}
}

// writeIndex writes a table of the subcommands of c, and returns those that have no section yet.
func (w *referenceWriter) writeIndex(c *cobra.Command) (added []*cobra.Command) {
	for i, sub := range visibleCommands(c) {
		if i == 0 {
			if c.HasParent() {
				w.WriteString("\n")
			}
			w.WriteString("| Command | Description |\n|---|---|\n")
		}
		key := strings.ReplaceAll(w.helpOf(sub), sub.CommandPath(), sub.Name())
		if w.firstUse[key] == nil {
			w.firstUse[key] = sub
			added = append(added, sub)
		}
		anchor := strings.ReplaceAll(w.firstUse[key].CommandPath(), " ", "-")
		summary := strings.NewReplacer("|", `\|`, "<", `\<`, "*", `\*`).Replace(sub.Short)
		fmt.Fprintf(w, "| [`%s`](#%s) | %s |\n", sub.Name(), anchor, summary)
	}
	return added
}

// helpOf returns the help of c, without its inherited flags and its list of subcommands.
func (w *referenceWriter) helpOf(c *cobra.Command) string {
	if c.Name() == "admin" { // parses its own options, so cobra does not know them
		return w.run("admin", "--help") + "\n\n" + w.run("admin", "help", "subcommands") +
			"\n\n" + w.run("admin", "help", "config")
	}
	flags := c.LocalFlags().FlagUsagesWrapped(referenceWidth)
	parts := []string{c.Parent().CommandPath() + " " + c.Use, cmp.Or(c.Long, c.Short)}
	if flags != "" {
		parts = append(parts, "Flags:\n"+flags)
	}
	if c.Example != "" {
		parts = append(parts, "Examples:\n"+c.Example)
	}
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return strings.Join(parts, "\n\n")
}

// run executes a command line and returns its standard output.
func (w *referenceWriter) run(args ...string) string {
	var out strings.Builder
	root := new(Process).rootCommand()
	root.SetOut(&out)
	root.SetArgs(args)
	if err := root.Execute(); err != nil {
		w.t.Fatalf("leveret %s: %v", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(out.String())
}

// visibleCommands returns the subcommands that the help of c lists, sorted by name.
func visibleCommands(c *cobra.Command) (visible []*cobra.Command) {
	for _, sub := range c.Commands() {
		if !sub.Hidden {
			visible = append(visible, sub)
		}
	}
	return visible
}
