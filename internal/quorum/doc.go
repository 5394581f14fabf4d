// Package quorum counts the answers of a quorum's nodes, and decides when to ask them again. It does no I/O and knows
// nothing about callers: the code that asks the nodes passes their answers in, and acts on the result.
//
// # One vote
//
// All nodes are asked at once ([Count]). The lock is won when a majority agrees, and its token is valid once a majority
// has stored it as the latest token. A vote is decided once: as soon as a majority has agreed, or no majority can.
//
// # Competing managers
//
// There is no line between managers: the first caller of each one competes ([Contest]). Overlapping votes split the
// nodes, and then nobody has a majority. So managers vote at random moments, spread further apart the longer votes
// take.
package quorum
