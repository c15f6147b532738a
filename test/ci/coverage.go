package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// coverage runs the Go tests of the rows, and prints the statement coverage of each package of the main module. Child
// processes contribute when they exit normally; a killed process writes no counters.
func (r *runner) coverage(rows []row) error {
	const dir, counters = "bin/coverage", "bin/coverage/counters"
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(counters, 0o755), os.Unsetenv("LEVERET_BIN")); err != nil {
		return err
	}
	packages, err := exec.Command("test/go.sh", "list", "./...").Output()
	if err != nil {
		return fmt.Errorf("list the packages: %w", err)
	}
	tests, err := findTests()
	if err != nil {
		return err
	}
	cover := "-coverpkg=" + module + "/..."
	for _, row := range rows {
		g, ok := row.goTest(tests)
		// These rows run no product code, or only repeat other rows.
		if !ok || slices.Contains(g.packages, "./mutants") || row.stage == lint || row.stage == race ||
			g.has("-race") && g.module == "." {
			continue
		}
		if slices.Contains(g.packages, "./deploy") {
			// In the image, a process cannot write counters, and these tests notice its warning.
			g = g.with("-skip=" + strings.TrimPrefix(g.value("-skip")+"|TestExec|TestImageUsers|TestImageVolumes", "|"))
		}
		r.stage = row.stage
		r.buildBinaries(g, dir+"/leveret", cover+" ")
		// The go command points GOCOVERDIR at a directory that it deletes, so -exec sets the variable again.
		r.test(g.with(cover, "-count=1", "-race=false", "-exec=env GOCOVERDIR=$PWD/"+counters+" "+g.value("-exec"),
			"-test.gocoverdir=$PWD/"+counters))
	}
	flags := " -i=" + counters + " -pkg=" + strings.Join(strings.Fields(string(packages)), ",")
	return r.execute("test/go.sh tool covdata textfmt" + flags + " -o=" + dir + "/profile.txt && " +
		"test/go.sh tool covdata percent" + flags + " >" + dir + "/packages.txt && cat " + dir + "/packages.txt")
}
