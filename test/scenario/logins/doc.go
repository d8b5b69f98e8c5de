// Package logins tests the users that a fleet file gives the shops, through a shop's ordinary years.
package logins
