// Package mongodb has an imitation of golang-migrate's driver for MongoDB, for tests.
package mongodb

import "github.com/golang-migrate/migrate/v4/database"

// Mongo gives another driver the name of the one for MongoDB.
type Mongo struct{ database.Driver }
