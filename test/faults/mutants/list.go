//go:build linux

package main

import (
	"slices"
	"time"
)

// bug is a mutant, and the rig that must detect it.
type bug struct {
	name    string // of the patch, and of the switch in it
	program string // edge or hub
	small   bool   // also build with the tag small_budgets
	rig     string // the name of the rig that must detect the mutant, or goTest
	args    []string
	needs   []string // the intact programs that the rig needs in addition to the mutant: edge, hub
	// evidence is a regular expression that the rig's output must match. A failure with another
	// message does not count as detecting the mutant.
	evidence string
	pkg      string // for goTest: the directory of the test
}

// goTest is a special value for bug.rig. It runs the tests of bug.pkg
// instead of a rig. Use it for faults that a real file system seldom shows.
const goTest = "go test"

// mutants lists all mutants.
var mutants = slices.Concat(invented, misordered, regressions)

// sets are the groups of mutants that the flag -set selects.
var sets = map[string][]bug{"all": mutants, "regressions": regressions}

// regressions put back faults that a release had. Each loses, doubles or leaks a message. They measure
// what a test finds that was not written for them, so do not tune a random test to one of them.
var regressions = []bug{
	failing("pullnotwithdrawn", "sync/live", "TestPullsEndWithTheirClients"),
	failing("pullnotrechecked", "sync/live", "TestDeliveriesEndWithTheirRight"),
	failing("editgap", "sync/live", "TestEditsLoseNothing"),
	failing("wrappedreply", "internal/nats/broker", "TestPermissionsInsideLinkReplies"),
	failing("nosupersede", "sync/live", "TestOlderConnectionGetsNothing"),
	failing("nofence", "hub/fleet/ingest", "TestPositionWaitsForEarlierBatches"),
	failing("silentrebuild", "sync/imports", "TestUnprocessedMessagesAreReported"),
	failing("newidentity", "sync/imports", "TestCopiesContinueThroughRebuilds"),
	failing("reexport", "test/scenario/ledger", "TestRestoredCopies"),
	failing("flat", "test/scenario/sites", "TestRowsSurviveThePlantsRestore"),
	failing("omittedshop", "test/scenario", "TestSinkPeriodsWaitForAnUnknownShop"),
	failing("emptysuccessor", "internal/fleet/completeness", "TestSuccessorAnswersForAsManyEdges"),
	failing("fourtiers", "test/scenario/sites", "TestAtMostThreeTiers"),
	failing("ackwhensent", "sync/live", "TestMQTTWriteToImport"),
	failing("absentasconnected", "internal/mqtt", "TestSharePrefersConnectedMember"),
	failing("queuedeliveries", "internal/mqtt", "TestSessionQueuesOnlyPublications"),
}

// misordered are the bugs that break the law for orders.
var misordered = []bug{
	unlawful("orderreceiptatsending", "invented"),
	unlawful("orderanysubscriber", "misdelivered"),
	unlawful("ordernextbeforedurable", "repeated"),
	unlawful("orderforgottenreceipts", "repeated"),
	unlawful("ordernotdeleted", "undeleted"),
	unlawful("orderoverdue", "late"),
	unlawful("ordercancelhides", "hidden"),
	failing("orderatonce", "test/scenario/orders", "TestStartedEdgeWaitsAMinuteForItsHub"),
	failing("orderunprotected", "test/scenario/orders", "TestRestoredHubIsHeldUntilAccepted"),
	failing("orderbynumber", "test/scenario/orders", "TestReusedNumberIsANewOrder"),
	failing("ordernewestreceipt", "test/scenario/orders", "TestNewLeaderReadsEarlierReceipts"),
	failing("orderforeignreceipt", "test/scenario/orders", "TestAnotherEdgesReceiptClosesNoOrder"),
}

// invented are the bugs that were made up to check a rig or a test.
var invented = []bug{
	{
		name: "ackearly", program: "edge", rig: "powercut", args: []string{"-expect-loss", "-cycles", "20"},
		evidence: `missing [1-9]`,
	},
	{
		name: "nofsync", program: "edge", rig: "powercut", args: []string{"-expect-loss", "-cycles", "20"},
		evidence: `missing [1-9]`,
	},
	{
		// This mutant needs the simulated disk. On a real disk a later sync usually persists a new
		// segment's name too, which hides the fault.
		name: "nodirsync", rig: goTest, pkg: "test/sim/storage", args: []string{"-test.run", "TestSimulation", "-seeds", "200"},
		evidence: `what was acknowledged is not what is there`,
	},
	{
		name: "joinsynced", rig: goTest, pkg: "storage/wal", args: []string{"-test.run", "TestPageNotSharedWhileSynced"},
		evidence: `records are left of \d+ that were synced`,
	},
	{
		// A unit test must detect this mutant. With a real log, detection would depend on where the
		// damage happens to fall.
		name: "truncatebad", rig: goTest, pkg: "storage/wal", args: []string{"-test.run", "TestDamagedFiles"},
		evidence: `nothing is said to be lost of what was damaged`,
	},
	{
		name: "nocrc", program: "edge", small: true, needs: []string{"hub"}, rig: "bitflip",
		args:     []string{"-expect-failure", "-flips", "60", "-compression", "off", "-class", "msgs.db leaf,msgs.db overflow"},
		evidence: `has other bytes`,
	},
	{
		name: "orphandelete", program: "edge", small: true, needs: []string{"hub"}, rig: "bitflip",
		args:     []string{"-expect-failure", "-flips", "4", "-class", "meta.db older"},
		evidence: `are in no file any more`,
	},
	{
		name: "retryfsync", program: "edge", rig: "syscalls", args: []string{"-modes", "EIO", "-only", "fdatasync wal", "-most", "3"},
		evidence: `exit code 0, want one of \[74\]|the edge runs on after EIO`,
	},
	{
		name: "sameincarnation", program: "edge", needs: []string{"hub"}, rig: "rollback", args: []string{"-cases", "edge", "-rounds", "1", "-rows", "500", "-timeout", "25s"},
		evidence: `the hub did not get everything: .*Incarnation:1 |how="new incarnation" .* incarnation=1 `,
	},
	{
		name: "splitposition", program: "hub", needs: []string{"edge"}, rig: "outage", args: []string{"-variants", "drain", "-short"},
		evidence: `at the hub: .*duplicated [1-9]`,
	},
	{
		name: "anyaccount", rig: goTest, pkg: "test/interop/accounts", args: []string{"-test.run", "TestHistories"},
		evidence: `nats-server says .*import not authorized`,
	},
	failing("idalone", "test/scenario", "TestMinimalExport"),
	failing("lostisrepeat", "test/scenario", "TestJournalRestoresAPurgedSale"),
	failing("limitsdrop", "test/scenario", "TestOwnStreamExceedsItsLimitsWhileThereIsRoom"),
	failing("sixthforall", "internal/jetstream/stream", "TestRepeatedIDs"),
	failing("noreserve", "test/scenario", "TestKeptSalesLeaveTheReserve"),
	failing("ackunsynced", "hub/cluster/multiraft", "TestAcknowledgedWritesSurvivePowerCuts"),
	failing("scanendswithperiod", "hub/sinks/sink", "TestCountReadsLateSalesButNoEarlierDays"),
	failing("refillsigned", "hub/sinks/sink", "TestLawOfTheCount"),
	failing("rowsfromwalk", "hub/sinks/sink", "TestLawOfTheSheet"),
	failing("countrecords", "hub/sinks/sink", "TestLawOfTheSheet"),
	failing("recordsunseen", "hub/sinks/sink", "TestLawOfTheSheet"),
	failing("gapeachday", "cmd/hub", "TestLawOfTheJournal"),
	{
		name: "recordsaccidents", rig: goTest, pkg: "hub/sinks/postgres", args: []string{"-test.run", "^TestServer$/^tally_of_changes$"},
		evidence: "accident, day 0",
	},
	failing("onlyrefillsrecall", "hub/sinks/postgres", "TestLawsOfTheRecords"),
	failing("onlykeyrecalled", "hub/sinks/postgres", "TestLawsOfTheRecords"),
	failing("digestignored", "hub/sinks/postgres", "TestLawsOfTheRecords"),
	failing("correctedleftout", "hub/sinks/postgres", "TestLawsOfTheRecords"),
	failing("everydeletion", "hub/sinks/postgres", "TestLawsOfTheRecords"),
	failing("newtableremembers", "hub/sinks/postgres", "TestLawOfForgetting"),
	failing("purgeendsgap", "hub/sinks/sink", "TestOnlyProofEndsAGapOfRows"),
	failing("copiesstay", "hub/sinks/sink", "TestLawOfErasure"),
	failing("restoreendsorder", "hub/sinks/sink", "TestLawOfErasure"),
	failing("slowsinkignored", "hub/sinks/sink", "TestLawOfErasure"),
	failing("votetwice", "hub/cluster/multiraft", "TestVoteSurvivesPowerCut"),
	failing("keepid", "hub/cluster/multiraft", "TestLostReplicaNeverVotesAgain"),
	failing("applyearly", "hub/cluster/multiraft", "TestDeposedLeaderReturnsTagsAndRefusesReads"),
	failing("copycuts", "hub/cluster/multiraft", "TestCopiedEntryKeepsItsSuccessors"),
	failing("gatewayloop", "hub/cluster/gateway", "TestNoLoops"),
	failing("replyinterest", "hub/cluster/gateway", "TestRepliesFindBack"),
	failing("queueeverywhere", "hub/cluster/gateway", "TestNearestMember"),
	failing("beforeend", "hub/cluster/gateway", "TestNothingCrossesBeforeEnd"),
	failing("foreignack", "internal/jetstream", "TestForeignAcknowledgement"),
	failing("ackheld", "internal/mqtt", "TestRefusedMessagesAreHeld"),
	failing("overtakeheld", "internal/mqtt", "TestRefusedMessagesAreHeld"),
	failing("readbeforesubscribe", "internal/mqtt", "TestMessageRetainedDuringReadIsNotMissed"),
	failing("rawproperty", "internal/mqtt", "TestHeadersThatNATSClientsSee"),
	failing("firstpart", "internal/jetstream", "TestReceiptWaitsForEveryStream"),
	failing("importreceipt", "internal/jetstream", "TestReceiptWaitsForEveryStream"),
	failing("retryall", "internal/jetstream", "TestHeldMessageGoesOnlyWhereItLacks"),
	failing("unexpected", "internal/jetstream", "TestMissingInterestIsNoSuccess"),
	failing("splitproducer", "internal/jetstream", "TestRepeatFillsOnlyStreamsThatLackIt"),
	failing("highestsequence", "internal/jetstream", "TestRepeatFillsOnlyStreamsThatLackIt"),
	failing("unaskedqueue", "hub/host/member", "TestMQTTAcrossNodes"),
	failing("formerqueue", "hub/host/member", "TestMQTTSharedSessionMissesNothingAtElection"),
	failing("unexpectedmeta", "hub/host/member", "TestMQTTWaitsForStreamWithoutLeader"),
	failing("stalequeue", "hub/host/member", "TestMQTTStaleNodeAcknowledgesNothing"),
	failing("stalestreams", "hub/host/member", "TestMQTTStaleNodeAcknowledgesNothing"),
	failing("stalewill", "hub/host/member", "TestMQTTDeposedLeaderPublishesNoWill"),
	failing("lostpeer", "hub/host/member", "TestMQTTGivesNoAcknowledgementForLostNode"),
	failing("publishbeforeopen", "internal/mqtt", "TestQoS2FromClientWaitsForItsRecords"),
	failing("earlyfloor", "internal/mqtt", "TestQoS2FromClientWaitsForItsRecords"),
	failing("answerbeforesync", "test/sim/storage", "TestMQTTModel"),
	failing("skipfreesid", "internal/mqtt", "TestQoS2ToClientWaitsForItsRecords"),
	failing("sessionepoch", "test/sim/storage", "TestMQTTModel"),
	failing("oldepoch", "internal/jetstream/mqttsession", "TestOldEpochIsRefused"),
	simulated("damagedlimit", "TestTwin"),
	simulated("liveinterest", "TestTwin"),
	simulated("applyclock", "TestTwin"),
	simulated("nofsync", "TestSimulation"),
	simulated("ackearly", "TestSimulation"),
	simulated("splitposition", "TestSimulation"),
	unaccounted("omitstored"),
	unaccounted("omitwaiting"),
	unaccounted("omitrefused"),
	unaccounted("omitdropped"),
	unaccounted("omitdeleted"),
	unaccounted("omitunexported"),
	unaccounted("omitrejected"),
	unaccounted("omithubrestored"),
	unaccounted("omithubdeleted"),
	unaccounted("omitedgereplaced"),
	unaccounted("omitcarried"),
	unaccounted("omithubdamaged"),
	failing("splitcopy", "internal/jetstream", "TestCopyThroughCuts"),
	failing("answerearly", "internal/jetstream", "TestFeedAnswersFlowControl"),
	misimported("earlyfirst"),
	misimported("earlylist"),
	misimported("ownlimit"),
	misimported("nocount"),
	misimported("oldfilter"),
	failing("noepoch", "sync/imports", "TestRestoreIsNoticed"),
	failing("bylast", "sync/imports", "TestRestoreIsNoticed"),
	failing("uncheckedtag", "sync/live", "TestTags"),
	failing("uncheckedtag", "sync/live", "TestAcknowledgementTags"),
	failing("statusfromlink", "sync/live", "TestLinkNeverSaysNoResponders"),
	failing("seennotimer", "sync/live", "TestBulkOnAFastLine"),
	failing("delivernoreceipt", "test/scenario/deliver", "TestLaw"),
	failing("delivernoproducer", "test/scenario/deliver", "TestLaw"),
	failing("deliveroneproducer", "test/scenario/deliver", "TestLaw"),
	failing("noepochs", "test/scenario/sites", "TestRecoveryFromAnOlderReplica"),
	failing("pastepoch", "test/scenario/sites", "TestStreamChangesItsLeader"),
	failing("nocatchup", "test/scenario/sites", "TestDeposedHolderSendsOn"),
	failing("ownreplica", "test/scenario/sites", "TestMarkWaitsForTheStreamsLeader"),
	failing("localstate", "test/scenario/sites", "TestLossesAndRefusalsOutliveTheHolder"),
	failing("noclaim", "test/scenario/sites", "TestDeposedHolderStaysAway"),
	failing("nomark", "test/scenario/sites", "TestHeadOfficeStoresLiveMessagesOnce"),
	failing("notled", "test/scenario/sites", "TestLaggingNodeTakesOver"),
	incomplete("marknow", "backlog"),
	incomplete("lateack", "selling-at-the-swap"),
	incomplete("anystop", "dead-after-a-clean-stop"),
	incomplete("newestline", "collection"),
	incomplete("keepmarks", "ended-and-restored"),
	incomplete("earlyperiods", "rows-before-periods"),
	incomplete("sparenotdue", "spare-serves-before-its-join"),
	incomplete("plannotdue", "late-plan"),
	incomplete("marknostream", "missing-stream"),
	incomplete("dropsunseen", "denied-press"),
	incomplete("limitsupersedes", "limit-for-each-subject"),
	incomplete("openwindow", "open-window"),
	incomplete("earlyfarewell", "stop-long-before-the-join"),
	incomplete("signedbacklog", "backlog-of-signed-time"),
	incomplete("latebyhours", "late-for-a-signed-day"),
	incomplete("patternreaches", "pattern-over-an-outage"),
	incomplete("spareisnote", "spare-beside-its-predecessor"),
	failing("restbacklog", "internal/fleet/completeness", "TestRest"),
	failing("restopening", "internal/fleet/completeness", "TestRest"),
	failing("restassumed", "internal/fleet/completeness", "TestRest"),
	failing("pausesigns", "internal/fleet/completeness", "TestPause"),
	failing("goneearly", "test/scenario/sites", "TestGoneMeansNoFileHasIt"),
	failing("goneatsite", "test/scenario/sites", "TestGoneMeansNoFileHasIt"),
	failing("openports", "test/scenario/logins", "TestPortsAreClosedWithoutAPlan"),
	admitting("anyshop"),
	admitting("sparedlogin"),
}

// failing returns a mutant that must make the given Go test fail. The test is run repeatedly,
// because its outcome depends on the scheduler and on Raft's timeouts, which no seed controls.
func failing(name, pkg, test string) bug {
	return bug{
		name: name, rig: goTest, pkg: pkg, args: []string{"-test.count", "10", "-test.failfast", "-test.run", "^" + test + "$"},
		evidence: "--- FAIL: " + test,
	}
}

// searched returns the same mutants for the company's generator, which must break a law within d.
// A history counts only if it passes with the mutant's switch off.
func searched(list []bug, d time.Duration) (generated []bug) {
	for _, m := range list {
		generated = append(generated, bug{
			name: m.name, rig: goTest, pkg: "test/scenario/company",
			args:     []string{"-test.run", "^TestSeeds$", "-for", d.String(), "-shrink", "0", "-control", mutantEnv + "="},
			evidence: `seed-\d+: BROKEN`,
		})
	}
	return generated
}

// simulated returns a mutant that the engine's simulation must find. It stops at the first finding.
func simulated(name, test string) bug {
	return bug{
		name: name, rig: goTest, pkg: "test/sim/storage", args: []string{"-test.run", test, "-seeds", "1000"},
		evidence: `^ +(sim|twin)_test.go:\d+: seed \d+`,
	}
}

// unaccounted returns a mutant that the ledger's simulation must find.
func unaccounted(name string) bug {
	return bug{
		name: name, rig: goTest, pkg: "test/scenario/ledger", args: []string{"-test.failfast", "-test.run", "^TestLedger$", "-seeds", "300"},
		evidence: `^ +ledger_test.go:\d+: seed \d+`,
	}
}

// incomplete returns a mutant that must call a period of the company's history complete, although it lacks a message.
func incomplete(name, history string) bug {
	return bug{
		name: name, rig: goTest, pkg: "test/scenario/company",
		args:     []string{"-test.run", "^TestReplay$", "-replay", "testdata/books-" + history + ".txt", "-shrink", "0"},
		evidence: `BROKEN \[incomplete: books\]`,
	}
}

// admitting returns a mutant that must let a client with a wrong password into one of the company's shops.
func admitting(name string) bug {
	return bug{
		name: name, rig: goTest, pkg: "test/scenario/company",
		args:     []string{"-test.run", "^TestReplay$", "-replay", "testdata/logins-rotation.txt", "-shrink", "0"},
		evidence: `BROKEN \[leaked: `,
	}
}

// misimported returns a mutant that the random histories of an import must find.
func misimported(name string) bug {
	return bug{
		name: name, rig: goTest, pkg: "sync/imports", args: []string{"-test.failfast", "-test.run", "^TestRandomHistories$", "-seeds", "100"},
		evidence: `--- FAIL: TestRandomHistories/\d+`,
	}
}

// unlawful returns a mutant that the random histories of orders must find. breach names the part of the law.
func unlawful(name, breach string) bug {
	return bug{
		name: name, rig: goTest, pkg: "test/scenario/orders", args: []string{"-test.failfast", "-test.run", "^TestLaw$"},
		evidence: "the law is broken: " + breach,
	}
}
