package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

const (
	keystroke = 300 * time.Millisecond // time per keystroke, at 40 words a minute
	pasting   = 10 * time.Second       // copying a line from one terminal to another
)

// A newcomer installs a package on each of two fresh machines. Four commands then bring a sale
// from the shop to the hub, within two minutes in all and without editing a file.
func TestNewcomer(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	company := newCompany(t)
	hub, shop := company.at("at the hub"), company.at("in the shop")

	began, typing := time.Now(), pasting
	typed := func(m *machine, line string) string {
		t.Helper()
		t.Logf("%4s# %s", m.name, line)
		typing += time.Duration(len(line)+1) * keystroke
		return m.must(t, line)
	}
	typed(hub, "dpkg -i petiole-hub_*_amd64.deb")
	typed(shop, "dpkg -i petiole-edge_*_amd64.deb")

	invitation := typed(hub, "petiole-hub invite store-42 --export 'pos.>=SALES'")
	join := regexp.MustCompile(`(?m)^petiole-edge join \S+$`).FindString(invitation)
	if join == "" {
		t.Fatalf("the invitation has no command to paste: %q", invitation)
	}
	t.Logf("shop# %.30s… (pasted)", join)
	shop.must(t, join)
	typed(shop, "nats pub pos.1.sale 'one coffee'")
	// The test is faster than a person, so the sale may not have arrived yet.
	const read = "nats -s 127.0.0.1:4223 stream get SALES 1"
	for hub.run(t, read).Error != "" && time.Since(began) < patience {
		time.Sleep(100 * time.Millisecond)
	}
	if got := typed(hub, read); !strings.Contains(got, "pos.1.sale") || !strings.Contains(got, "one coffee") {
		t.Errorf("the hub has another message:\n%s", got)
	}

	waiting := time.Since(began)
	t.Logf("%v of typing, %v of waiting", typing, waiting.Round(100*time.Millisecond))
	if typing+waiting >= 2*time.Minute {
		t.Error("that is not under two minutes")
	}
	hub.must(t, "cmp /etc/petiole/* /src/packaging/linux/hub.conf")
	shop.must(t, "cmp /etc/petiole/* /src/packaging/linux/edge.conf")
}
