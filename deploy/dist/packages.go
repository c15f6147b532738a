package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the format
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the format
)

const (
	homepage     = "https://github.com/leveretmq/leveret"
	toolsPackage = "leveret-rabbitmq-tools"
)

// packages builds the Debian and RPM packages for an architecture. The first call also builds the
// architecture-independent tools packages, which hold symbolic links named after RabbitMQ's CLI
// tools. These are separate packages because they conflict with RabbitMQ's own.
func (d *dist) packages(arch, binaryPath string) error {
	if arch == "arm" {
		arch = "arm6"
	}
	contents, err := d.contents(binaryPath)
	if err != nil {
		return err
	}
	for _, format := range []string{"deb", "rpm"} {
		info := d.info("leveret", arch, contents)
		info.Description = "RabbitMQ-compatible message broker\nSupports AMQP 0-9-1, the stream protocol, queues, exchanges, streams, the management API and Prometheus metrics."
		info.Scripts = d.scripts(format)
		info.Depends = []string{"/usr/sbin/useradd"}
		if format == "deb" {
			info.Depends = []string{"passwd"}
		}
		if err := d.pack(format, info); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(d.out, toolsName(format, d.version))); err == nil {
			continue
		}
		links, err := d.links()
		if err != nil {
			return err
		}
		info = d.info(toolsPackage, "all", links)
		info.Description = "rabbitmqctl and other RabbitMQ CLI tool names for Leveret\nSymbolic links to the leveret binary, for scripts that call RabbitMQ's CLI tools."
		info.Depends, info.Conflicts = []string{"leveret"}, []string{"rabbitmq-server"}
		if err := d.pack(format, info); err != nil {
			return err
		}
	}
	return nil
}

func toolsName(format, version string) string {
	if format == "rpm" {
		return toolsPackage + "-" + version + "-1.noarch.rpm"
	}
	return toolsPackage + "_" + version + "_all.deb"
}

func (d *dist) info(name, arch string, contents files.Contents) *nfpm.Info {
	return &nfpm.Info{
		Name: name, Arch: arch, Platform: "linux", Version: d.version, Section: "net", Priority: "optional", License: "Apache-2.0",
		Maintainer: "The Leveret authors <leveret@users.noreply.github.com>", Homepage: homepage, MTime: d.time, DisableGlobbing: true,
		Overridables: nfpm.Overridables{Contents: contents, RPM: nfpm.RPM{BuildHost: "leveret"}},
	}
}

func (d *dist) pack(format string, info *nfpm.Info) error {
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	if format == "rpm" {
		info.Release = "1"
	}
	info = nfpm.WithDefaults(info)
	if err := nfpm.PrepareForPackager(info, format); err != nil {
		return err
	}
	var b bytes.Buffer
	if err := packager.Package(info, &b); err != nil {
		return fmt.Errorf("%s: %w", format, err)
	}
	return d.write(packager.ConventionalFileName(info), b.Bytes())
}

// scripts returns the maintainer scripts that run on installation and removal.
func (d *dist) scripts(format string) nfpm.Scripts {
	at := func(name string) string { return filepath.Join(d.root, "deploy", "package", format, name) }
	return nfpm.Scripts{PostInstall: at("postinstall"), PreRemove: at("preremove"), PostRemove: at("postremove")}
}

// contents lists the files of the main package. An upgrade keeps a modified configuration file.
func (d *dist) contents(binaryPath string) (files.Contents, error) {
	licenses, err := d.licenses(binaryPath)
	if err != nil {
		return nil, err
	}
	licensesPath := filepath.Join(filepath.Dir(binaryPath), licensesFile)
	if err := os.WriteFile(licensesPath, licenses, 0o644); err != nil {
		return nil, err
	}
	all := files.Contents{
		{Source: licensesPath, Destination: "/usr/share/doc/leveret/" + licensesFile, FileInfo: regularFileInfo()},
		{Source: binaryPath, Destination: "/usr/bin/leveret", FileInfo: &files.ContentFileInfo{Mode: 0o755}},
		{Source: filepath.Join(d.root, "deploy/leveret.service"),
			Destination: "/usr/lib/systemd/system/leveret.service", FileInfo: regularFileInfo()},
		{Source: filepath.Join(d.root, "deploy/package/leveret.conf"), Destination: "/etc/leveret/leveret.conf",
			Type: files.TypeConfigNoReplace, FileInfo: regularFileInfo()},
		{Source: filepath.Join(d.root, "LICENSE"), Destination: "/usr/share/doc/leveret/copyright",
			FileInfo: regularFileInfo()},
	}
	destinations := map[string]string{
		"completion/leveret.bash": "/usr/share/bash-completion/completions/leveret",
		"completion/_leveret":     "/usr/share/zsh/vendor-completions/_leveret",
		"completion/leveret.fish": "/usr/share/fish/vendor_completions.d/leveret.fish",
	}
	for name, text := range d.helpFiles {
		to := destinations[name]
		if manual, ok := strings.CutPrefix(name, "man/"); ok {
			packed, err := compress(text)
			if err != nil {
				return nil, err
			}
			to, text = "/usr/share/man/man1/"+manual+".gz", packed
		}
		file := filepath.Join(d.work, "texts", name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(file, text, 0o644); err != nil {
			return nil, err
		}
		all = append(all, &files.Content{Source: file, Destination: to, FileInfo: regularFileInfo()})
	}
	return all, nil
}

func regularFileInfo() *files.ContentFileInfo {
	return &files.ContentFileInfo{Mode: fs.FileMode(0o644)}
}

// links lists the symbolic links of the tools package: RabbitMQ's command names, at the paths that
// its package uses, and their man pages.
func (d *dist) links() (all files.Contents, err error) {
	host, err := d.host()
	if err != nil {
		return nil, err
	}
	names, err := exec.Command(host, "names").Output()
	if err != nil {
		return nil, err
	}
	// Under RabbitMQ's command names, the tools and the server use /var/lib/rabbitmq/leveret as the
	// data directory.
	all = append(all, &files.Content{Source: "/var/lib/leveret", Destination: "/var/lib/rabbitmq/leveret",
		Type: files.TypeSymlink})
	for _, name := range strings.Fields(string(names)) {
		all = append(all, &files.Content{Source: "/usr/bin/leveret", Destination: "/usr/sbin/" + name,
			Type: files.TypeSymlink})
		command := strings.TrimPrefix(strings.TrimPrefix(name, "rabbitmq"), "-")
		if d.helpFiles["man/leveret-"+command+".1"] != nil {
			all = append(all, &files.Content{Source: "../man1/leveret-" + command + ".1.gz",
				Destination: "/usr/share/man/man8/" + name + ".8.gz", Type: files.TypeSymlink})
		}
	}
	return all, nil
}
