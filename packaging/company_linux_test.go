package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"petiole/internal/testkit/tutorial"
)

const (
	// share is a directory that all machines of a company have, as on a file server.
	share = "/mnt/backup"
	// shareHere tells a machine's process where that directory really is.
	shareHere = "PETIOLE_SHARE"
)

// host is a machine that the manual names. The nth has the address 192.0.2.n.
type host struct{ place, name string }

var hosts = []host{
	{"at the hub", "hub"},
	{"in the shop", "shop"},
	{"in the second shop", "second-shop"},
	{"on the new computer", "new-computer"},
	{"on the new hub", "new-hub"},
	{"on node b", "b"},
	{"on node c", "c"},
	{"on node a", "a"},
	{"at the plant", "plant"},
	{"on the gateway", "gateway"},
	{"in north", "north"},
}

// company is a network of machines with the packages. The hub's machine has the switch, and PostgreSQL.
// All machines resolve each name below example.com.
type company struct {
	t        *testing.T
	share    string
	machines map[string]*machine // by place
}

func newCompany(t *testing.T) *company {
	t.Helper()
	c := &company{t: t, share: t.TempDir(), machines: make(map[string]*machine)}
	if err := os.Chmod(c.share, 0o777); err != nil {
		t.Fatal(err)
	}
	hub := c.boot(hosts[0])
	if hub.run(t, "command -v pg_createcluster && command -v mosquitto_pub && command -v curl").Error != "" {
		t.Skip("needs Debian's postgresql, mosquitto-clients and curl")
	}
	hub.must(t, "ip link add lan address 02:00:00:00:00:01 type bridge && ip address add 192.0.2.1/24 dev lan && ip link set lan up")
	// Empty directories hide the databases of the real machine.
	hub.must(t, `mount -t tmpfs none /etc/postgresql && mount -t tmpfs none /var/lib/postgresql &&
		v=$(ls /usr/lib/postgresql | tail -n 1) && pg_createcluster -o dynamic_shared_memory_type=sysv $v main &&
		pg_ctlcluster --skip-systemctl-redirect $v main start`)
	return c
}

// at returns the machine of a place, or nil. The first call boots it.
func (c *company) at(place string) *machine {
	c.t.Helper()
	i := slices.IndexFunc(hosts, func(h host) bool { return h.place == place })
	if i < 0 || c.machines[place] != nil {
		return c.machines[place]
	}
	hub, m := c.machines[hosts[0].place], c.boot(hosts[i])
	command(c.t, "ip", strings.Fields(fmt.Sprintf("link add port%d netns %d type veth peer name lan netns %d", i, hub.cmd.Process.Pid, m.cmd.Process.Pid))...)
	hub.must(c.t, fmt.Sprintf("ip link set port%d master lan up", i))
	m.must(c.t, fmt.Sprintf("ip address add 192.0.2.%d/24 dev lan && ip link set lan up", i+1))
	return m
}

func (c *company) boot(h host) *machine {
	c.t.Helper()
	names := "127.0.0.1 localhost\n"
	for i, other := range hosts {
		names += fmt.Sprintf("192.0.2.%d %s.example.com\n", i+1, other.name)
	}
	m := boot(c.t, h.name, shareHere+"="+c.share)
	m.must(c.t, fmt.Sprintf("printf %%s '%s' >/etc/hosts && ln -sfn /packages %s", names, tutorial.Packages))
	c.machines[h.place] = m
	return m
}
