package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

var descriptions = map[string]string{
	"edge": `NATS server for places that lose power and network
It keeps what it acknowledged through power cuts, and sends it to a hub in order
and exactly once, whenever the hub is reachable.`,
	"hub": `NATS server that stores what Petiole's edges send
Each message arrives once, in the edge's order, across outages of either side.`,
}

// capabilities are what a program's service may do beyond its user's rights.
var capabilities = map[string]string{"hub": "CAP_NET_BIND_SERVICE"}

// upgrades is the part of a program's unit that upgrades from the hub need.
var upgrades = map[string]string{"edge": `
# An edge exits with 75 to try a release from its hub. It takes none without this variable.
Environment=PETIOLE_RESTARTS=1
SuccessExitStatus=75
RestartForceExitStatus=75
`}

// linuxPackages makes the packages of a program for Debian's and RPM's package managers.
func (r *release) linuxPackages(t target, p *program) error {
	for kind, format := range map[string]nfpm.Packager{"deb": deb.Default, "rpm": rpm.DefaultRPM} {
		info, err := r.describe(t, p, kind) // describe the package again for each format, because the packagers modify the description
		if err != nil {
			return err
		}
		if kind == "deb" {
			info.Deb.Predepends = []string{"passwd"}
		} else {
			info.Depends = []string{"/usr/sbin/useradd"} // depend on the file, because distributions name its package differently
		}
		if err := nfpm.PrepareForPackager(info, kind); err != nil {
			return err
		}
		path := filepath.Join(r.out, format.ConventionalFileName(info))
		if err := write(path, func(w io.Writer) error { return format.Package(info, w) }); err != nil {
			return err
		}
	}
	return nil
}

// describe says what is in a package.
func (r *release) describe(t target, p *program, kind string) (*nfpm.Info, error) {
	fill := strings.NewReplacer("@role@", p.role, "@capabilities@", capabilities[p.role], "@upgrades@", upgrades[p.role])
	own := make(map[string]string) // paths of the files from linux/, filled in for this program
	for _, name := range []string{"unit.service", "preinst", "postinst", "prerm", "postrm"} {
		text, err := os.ReadFile(filepath.Join(r.source, "packaging", "linux", name))
		if err != nil {
			return nil, err
		}
		own[name] = filepath.Join(filepath.Dir(p.path), p.role+"-"+name)
		if err := os.WriteFile(own[name], []byte(fill.Replace(string(text))), 0o644); err != nil {
			return nil, err
		}
	}
	doc, store := "/usr/share/doc/"+p.name, "/var/lib/petiole"
	content := func(fileType, from, to, owner, group string, mode os.FileMode) *files.Content {
		return &files.Content{
			Type: fileType, Source: from, Destination: to,
			FileInfo: &files.ContentFileInfo{Owner: owner, Group: group, Mode: mode, MTime: r.when},
		}
	}
	file := func(from, to string, mode os.FileMode) *files.Content {
		return content(files.TypeFile, from, to, "root", "root", mode)
	}
	scripts, err := completions(kind, p)
	if err != nil {
		return nil, err
	}
	var samples files.Contents
	if p.role == "edge" {
		samples = append(samples, file(filepath.Join(r.source, "packaging", "linux", "shop.conf"), "/usr/share/"+p.name+"/shop.conf", 0o644))
	}
	return nfpm.WithDefaults(&nfpm.Info{
		Name: p.name, Arch: t.packaged, Version: r.version.String(), Release: "1",
		Section: "net", Priority: "optional", Maintainer: "Petiole <petiole@localhost>", License: "Apache-2.0",
		Description: descriptions[p.role], MTime: r.when, DisableGlobbing: true,
		Recommends: []string{"ca-certificates"},
		RPM:        nfpm.RPM{BuildHost: "localhost"}, // the real host name would make the build unreproducible
		Scripts: nfpm.Scripts{
			PreInstall: own["preinst"], PostInstall: own["postinst"], PreRemove: own["prerm"], PostRemove: own["postrm"],
		},
		Contents: slices.Concat(installed(r.manual, doc+"/", file), installed(scripts, "", file), samples, files.Contents{
			file(p.path, "/usr/bin/"+p.name, 0o755),
			file(own["unit.service"], "/usr/lib/systemd/system/"+p.name+".service", 0o644),
			file(filepath.Join(r.source, "packaging", "linux", "modules.conf"), "/usr/lib/modules-load.d/"+p.name+".conf", 0o644),
			file(p.copyright, doc+"/copyright", 0o644),
			file(p.sbom, doc+"/"+p.name+".cdx.json", 0o644),
			// Only root and the service's group may read the configuration, because it may
			// contain passwords.
			content(files.TypeDir, "", "/etc/petiole", "root", "petiole", 0o750),
			// postinst copies the default where no configuration exists. A package manager would replace
			// its own file, or ask. RPM must still know the path, or it removes an earlier package's file.
			file(filepath.Join(r.source, "packaging", "linux", p.role+".conf"), "/usr/share/"+p.name+"/"+p.role+".conf", 0o644),
			content(files.TypeRPMGhost, "", "/etc/petiole/"+p.role+".conf", "root", "petiole", 0o640),
			content(files.TypeDir, "", store, "petiole", "petiole", 0o750),
			content(files.TypeDir, "", store+"/"+p.role, "petiole", "petiole", 0o750),
		}),
	}), nil
}

// installed returns the entries as a package's files, with a prefix before their names.
func installed(entries []entry, prefix string, file func(from, to string, mode os.FileMode) *files.Content) files.Contents {
	var list files.Contents
	for _, e := range entries {
		list = append(list, file(e.from, prefix+e.name, e.mode))
	}
	return list
}
