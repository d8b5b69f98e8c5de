package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	signed "petiole/internal/fleet/release"
)

const (
	edgeDeb   = "/packages/petiole-edge_1.2.3~rc.1-1_amd64.deb"
	edgeStore = "/var/lib/petiole/edge"
	asService = "setpriv --reuid petiole --regid petiole --clear-groups "
	asNobody  = "setpriv --reuid nobody --regid petiole --clear-groups "

	failedStart = asService + "env PETIOLE_RESTARTS=1 timeout 120 petiole-edge -c /etc/petiole/edge.conf; echo $?"
)

// Later versions are as long as the packaged one. So a changed copy of its program has them, without a build.
const (
	firstRelease  = "1000.1.100"
	secondRelease = "1000.2.100"
	laterPackage  = "1000.3.100"
)

// An installed edge is upgraded from its hub and by dpkg. The test plays systemd.
func TestUpgrades(t *testing.T) {
	dir := os.Getenv(packagesHere)
	if dir == "" {
		if out, err := isolated(t).CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, out)
		}
		return
	}
	enter(t, dir, nil)
	mockSystemd(t)
	s := &shop{T: t}
	s.sh("dpkg --force-unsafe-io -i /packages/*_amd64.deb && mkdir -m 700 /backups", "")
	s.sh("grep -c '^modprobe tcp_bbr$' "+asked+" && cat /usr/lib/modules-load.d/petiole-*.conf | grep -c '^tcp_bbr$'", `^2\n2\b`)
	s.must(run(t.Context(), []string{"-new-key", "/release.key"}))
	key := s.sign(firstRelease, time.Second)
	s.sign(secondRelease, time.Hour)
	defer start(t, "hub").stop(t)
	s.edge = start(t, "edge")
	s.sh(s.sh("petiole-hub invite shop --export 'pos.>=SALES'", `(?m)^petiole-edge join \S+$`)+" --ask --upgrades "+key, "")
	s.sell()
	s.backUp("before")

	s.order(firstRelease)
	s.await("petiole-edge status", firstRelease+" is confirmed")
	s.await("petiole-hub edges upgrade", "1 done")
	s.await("cat /proc/[0-9]*/comm | grep -c petiole-guard", "^0")
	s.sh("petiole-edge -v", firstRelease)
	s.sh(asService+"petiole-edge -v", firstRelease)
	s.sh(asNobody+"petiole-edge -v", version)
	s.sh("cd / && grep usr/bin /var/lib/dpkg/info/petiole-edge.md5sums | md5sum -c", "OK")
	s.backUp("after")

	s.order(secondRelease)
	s.sh("petiole-edge reload", "reloaded")
	s.sh(failedStart, `(?s)in use.*\n73`)
	s.sh("petiole-edge upgrade", secondRelease+" is on trial")
	s.sh("petiole-edge --signal stop", "") // finds the trial by its name, and not the guard
	s.restartAfter(-1)
	s.sh("petiole-edge upgrade", "has failed, and "+firstRelease+" runs: it crashed")
	s.await("petiole-hub edges upgrade", "it crashed")

	// This trial breaks its limit, and leaves a store that no earlier version reads.
	s.order(secondRelease)
	s.edge.stop(t)
	s.toggleLogFormat()
	s.sh(failedStart, `(?s)next start runs `+secondRelease+`.*\n75`)
	s.sh("cd "+edgeStore+"; mv releases lost; "+failedStart+"; mv lost releases", `(?s)install the package of `+secondRelease+`.*\n73`)
	s.toggleLogFormat()
	s.edge = start(t, "edge")
	s.sh("petiole-edge upgrade", "has failed, and "+secondRelease+" runs: .*it was stopped")

	s.edge.stop(t)
	s.backUp("stopped")
	s.sh("petiole-edge storage backup /backups/stopped; echo $?", `(?s)something already.*\n73`)
	s.sh("dpkg --force-unsafe-io -i "+edgeDeb+" && petiole-edge -v", secondRelease)
	s.sh("dpkg-deb -R "+edgeDeb+" /later && sed -i 's/^Version:.*/Version: "+laterPackage+"/' /later/DEBIAN/control", "")
	s.copyEdge("/later/usr/bin/petiole-edge", laterPackage)
	s.sh("dpkg-deb -Znone -b /later && dpkg --force-unsafe-io -i /later.deb", "")
	s.edge = start(t, "edge")
	s.sh("test ! -e "+edgeStore+"/releases && petiole-edge status", laterPackage)
	s.sell()
	s.await("petiole-hub status", fmt.Sprintf(`SALES\s+%d messages`, s.sales))
	s.edge.stop(t)

	s.checkOwnersRule()
}

// checkOwnersRule puts a script in the place of a confirmed release, as the service could.
func (s *shop) checkOwnersRule() {
	// The shell closes its end of the pipe while ls lists it, which makes ls complain now and then.
	const script = "#!/bin/sh\necho \"script: $(id -un) $(id -Gn) [$BACKUP_PASSWORD] [$(cat)]${PETIOLE_TERMINAL:+ terminal: $PETIOLE_TERMINAL}\"\nls -l /proc/$$/fd 2>/dev/null | grep /backups\nexit 7\n"
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(script)))
	state := fmt.Sprintf(`{"confirmed":{"version":"2000.0.0","program":{"platform":"linux-amd64","size":1,"hash":%q,"unpacked_size":%d,"unpacked_hash":%[1]q}}}`, hash, len(script))
	plant := func() {
		s.sh("rm -rf /store /roots", "")
		replaceFile(s.T, "/store/releases/edge-2000.0.0-"+hash[:16], script, 0o755)
		replaceFile(s.T, "/store/releases/state", fmt.Sprintf("petiole launcher 1 %08x\n%s", crc32.ChecksumIEEE([]byte(state)), state), 0o666)
		s.sh("chown -R petiole: /store", "")
	}
	plant()
	s.sh("echo typed | BACKUP_PASSWORD=x petiole-edge status -sd /store >/backups/out 2>&1 9>/backups/lock; echo $?; cat /backups/out", `^7\nscript: petiole petiole \[\] \[\]\n$`)
	s.sh("echo token >/backups/token; ! petiole-edge join --token-file /backups/token -sd /store", `\[token\]`)
	s.sh(`script -qc "petiole-edge status -sd /store" /dev/null </dev/null; true`, `terminal: 1`)
	s.sh("! petiole-edge storage backup /backups/none -sd /store && ! ls /backups/none*", "")
	s.sh("! petiole-edge -sd /store -p 0", `^[^\n]*never runs as root`)
	s.sh("cp -a /store /backups/copy && petiole-edge -v -sd /backups/copy", "(?s)may not read /backups/copy.*v"+laterPackage)
	s.sh("for i in 1 2 3 4 5 6; do "+asService+"env PETIOLE_RESTARTS=1 petiole-edge -sd /store -p 0; done; true", `^(script: .*\n){5}.*crashed at 5 starts`)
	s.sh("petiole-edge completion bash -sd /store", "^# bash")
	s.sh(asNobody+"petiole-edge -v -sd /store", laterPackage)
	s.sh("! "+asNobody+"petiole-edge -sd /store -p 0", "^[^\n]*only as its owner")
	for _, change := range []string{
		"chown -R root /store",
		"chown root /store/releases/edge-*",
		"chown nobody /store/releases/edge-*",
		"mkdir /roots && mv /store/releases /roots && rmdir /store && ln -s /roots /store && chown -h petiole /store",
		"chmod g+w /store/releases/edge-*",
		"sed -i s/7/8/ /store/releases/edge-*",
	} {
		plant()
		for _, line := range []string{change + " && ", asService} {
			s.sh(line+"petiole-edge -v -sd /store 2>/dev/null", "^petiole-edge: v"+laterPackage)
		}
	}
}

// shop is a machine with both packages.
type shop struct {
	*testing.T
	edge  *service
	sales uint64
}

func (s *shop) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// sh runs a line as root, and returns the part of its output that matches want.
func (s *shop) sh(line, want string) string {
	s.Helper()
	out := command(s.T, "sh", "-c", line)
	match := regexp.MustCompile(want).FindStringSubmatch(out)
	if match == nil {
		s.Fatalf("%s does not print %s:\n%s", line, want, out)
	}
	return match[0]
}

// await repeats a line until its output matches want.
func (s *shop) await(line, want string) {
	s.Helper()
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		out, _ := exec.CommandContext(s.Context(), "sh", "-c", line).CombinedOutput()
		if regexp.MustCompile(want).Match(out) {
			return
		}
		if time.Since(began) > patience {
			log, _ := os.ReadFile(s.edge.log.Name())
			s.Fatalf("%s does not print %s:\n%s\nthe edge's log:\n%s", line, want, out, log)
		}
	}
}

func (s *shop) copyEdge(to, as string) {
	program, err := os.ReadFile("/usr/bin/petiole-edge")
	s.must(err)
	replaceFile(s.T, to, string(bytes.ReplaceAll(program, []byte(version), []byte(as))), 0o755)
}

// toggleLogFormat gives the edge's log a future format number, or takes it back. All formats keep the
// number and its checksum in these places.
func (s *shop) toggleLogFormat() {
	segment := s.sh("ls "+edgeStore+"/wal/*.wal", `\S+`)
	b, err := os.ReadFile(segment)
	s.must(err)
	for _, header := range [][]byte{b, b[2048:]} {
		header[9] ^= 1
		binary.LittleEndian.PutUint32(header[508:], crc32.Checksum(header[:508], crc32.MakeTable(crc32.Castagnoli)))
	}
	s.must(os.WriteFile(segment, b, 0o600))
}

// sign writes a release file into the root directory, and returns the public key.
func (s *shop) sign(as string, trial time.Duration) string {
	s.copyEdge("/tmp/edge", as)
	by, err := newSigner("/release.key", signed.Manifest{Version: as, From: signed.Oldest, Trial: trial})
	s.must(err)
	s.must(by.add(targets[0], &program{role: "edge", path: "/tmp/edge"}))
	s.must(by.write("/"))
	return by.public
}

// order returns when the release is on trial.
func (s *shop) order(release string) {
	s.Helper()
	s.sh("petiole-hub edges upgrade shop /petiole-"+release+".release", "")
	s.await("petiole-edge upgrade accept", "accepted "+release)
	s.edge.hear(s.T, "STOPPING=1")
	s.restartAfter(75)
}

func (s *shop) restartAfter(code int) {
	s.Helper()
	if err := s.edge.cmd.Wait(); s.edge.cmd.ProcessState.ExitCode() != code {
		s.Fatalf("the edge ends with %v, want %d", err, code)
	}
	s.edge = start(s.T, "edge")
	s.sell()
}

// sell publishes a message, which must follow all earlier ones.
func (s *shop) sell() {
	s.Helper()
	nc, err := nats.Connect("127.0.0.1:4222", nats.Timeout(patience))
	s.must(err)
	defer nc.Close()
	js, err := nc.JetStream(nats.MaxWait(patience))
	s.must(err)
	ack, err := js.Publish("pos.sale", nil)
	s.must(err)
	s.sales++
	if ack.Sequence != s.sales {
		s.Fatalf("sale %d has sequence %d", s.sales, ack.Sequence)
	}
}

// backUp runs root's backup job in its three forms, into a directory that only root may enter.
func (s *shop) backUp(name string) {
	s.Helper()
	to := filepath.Join("/backups", name)
	for _, form := range []string{to, "--directory " + to + ".dir", "- > " + to + ".out"} {
		s.sh("petiole-edge storage backup "+form, `^[^\n]* files, [^\n]*\n$`)
		from := form[strings.Index(form, "/"):]
		s.sh("petiole-edge storage restore -sd /restored "+from+" && test ! -e /restored/releases && rm -r /restored && stat -c %U "+from, `\nroot\n$`)
	}
}
