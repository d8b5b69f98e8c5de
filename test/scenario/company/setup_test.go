package company

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/test/scenario"
)

// The accounts of a company with the option accounts. The link serves the first. Otherwise all users
// share the global account.
const (
	mainAccount  = "SHOP"
	otherAccount = "OTHER"
)

// appUser may do everything in the main account. Each user's password is its name.
const appUser = "app"

// block is a place in a configuration file.
type block int

const (
	topLevel block = iota
	jetStreamBlock
	linkBlock // only at a shop
	mainUsers
	otherUsers
	mainBlock // of the main account
	otherBlock
	// The following are lists, to which several activities may add elements.
	liveList // only at a shop
	mainExports
	mainImports
	otherExports
	otherImports
	blocks
)

// machine is a shop or a hub's node.
type machine struct {
	*scenario.Machine
	isShop bool
	// rights are those of a shop's invitation. Later changes go through [company.editPlan].
	rights   registry.Rights
	settings [blocks]map[string]string
	backups  []*backup    // the oldest first
	invite   func() error // the command for which [company.join] waits, or nil
	revoke   func() error // the same for [company.revoke]
}

// set replaces the lines that key stands for in the configuration. [company.reload] applies them.
func (m *machine) set(b block, key, lines string) {
	if m.settings[b] == nil {
		m.settings[b] = map[string]string{}
	}
	m.settings[b][key] = lines
}

// setUser adds or changes a user. permissions is the content of that block.
func (m *machine) setUser(users block, name, permissions string) {
	if permissions != "" {
		permissions = ", permissions { " + permissions + " }"
	}
	m.set(users, name, fmt.Sprintf("{ user: %q, password: %q%s }", name, name, permissions))
}

func (m *machine) text(b block) (text string) {
	for _, key := range slices.Sorted(maps.Keys(m.settings[b])) {
		text += m.settings[b][key] + "\n"
	}
	return text
}

// list returns a key with the elements of b, or "" if there are none.
func (m *machine) list(key string, b block) string {
	if strings.TrimSpace(m.text(b)) == "" {
		return ""
	}
	return key + ": [\n" + m.text(b) + "]\n"
}

func (c *company) writeConfig(m *machine) {
	text := m.text(topLevel) + m.list("live", liveList)
	if m.isShop {
		text += "link {\n" + m.text(linkBlock) + "}\n"
	}
	if c.options.yes("accounts") {
		const account = "%s {\njetstream: enabled\nusers: [\n%s]\n%s}\n"
		text += fmt.Sprintf("accounts {\n"+account+account+"}\n",
			mainAccount, m.text(mainUsers), m.text(mainBlock)+m.list("exports", mainExports)+m.list("imports", mainImports),
			otherAccount, m.text(otherUsers), m.text(otherBlock)+m.list("exports", otherExports)+m.list("imports", otherImports))
	} else {
		text += "authorization { users: [\n" + m.text(mainUsers) + "] }\n"
	}
	compress := m.Name[len(m.Name)-1]%2 == 1 // every other shop and node
	m.Configure(text, fmt.Sprintf("compress_exports: %t\n%s", compress, m.text(jetStreamBlock)))
}

// machines lists all machines. Any goroutine may call it.
func (c *company) machines() []*machine { return slices.Concat(c.hubs, c.far, c.shops) }

// machine returns the machine of that name. Any goroutine may call it.
func (c *company) machine(name string) *machine {
	all := c.machines()
	return all[slices.IndexFunc(all, func(m *machine) bool { return m.Name == name })]
}

// hub returns a node of the shops' hub, a running one if possible. Any goroutine may call it.
func (c *company) hub() *machine {
	return c.hubs[max(0, slices.IndexFunc(c.hubs, (*machine).running))]
}

func (m *machine) running() bool { return m.Node() != nil }

// build creates the machines.
func (c *company) build(l layout) {
	c.Net.SetDelay(c.options.duration("delay"))
	c.hubs, c.far = c.addCluster("near", l.hubs, "far", l.far), c.addCluster("far", l.far, "near", l.hubs)
	for _, name := range l.shops {
		// An invitation must permit something, also without activities.
		m := &machine{Machine: c.AddEdge(name), isShop: true, rights: registry.Rights{Streams: []string{"UNUSED"}}}
		if via := c.options["carrier"]; via != "any" {
			m.set(linkBlock, "carrier", "carrier: "+via)
		}
		if c.options.yes("accounts") {
			m.set(linkBlock, "account", "account: "+mainAccount)
			m.rights.Account = mainAccount
		}
		c.shops = append(c.shops, m)
	}
	for _, m := range c.machines() {
		m.setUser(mainUsers, appUser, "")
	}
}

func (c *company) addCluster(name string, nodes []string, other string, otherNodes []string) (list []*machine) {
	for _, node := range c.AddHubs(name, nodes...) {
		m := &machine{Machine: node}
		if len(otherNodes) > 0 {
			m.set(topLevel, "gateway", fmt.Sprintf(`gateway { name: %s, port: 7222, authorization { user: node, password: secret }, gateways: [{ name: %s, urls: ["%s:7222"] }] }`,
				name, other, strings.Join(otherNodes, `:7222", "`)))
		}
		list = append(list, m)
	}
	return list
}

// open starts the programs and the activities.
func (c *company) open() {
	for _, m := range c.machines() {
		c.writeConfig(m)
		m.Start()
	}
	for _, m := range c.shops {
		c.join(m, func() (string, error) { return c.hub().Invite(m.Name, m.rights) })
	}
	c.insist("link the shops", c.linked)
	c.each(func(_ string, a activity) { a.open() })
}
