------------------------------- MODULE Members -------------------------------
(***************************************************************************)
(* How members change, for one slot of one group: protocol/members.py,     *)
(* paxos/membership/ and docs/internals/protocol.md.                       *)
(*                                                                         *)
(* An acceptor here is one disk, and a membership is a set of them. The    *)
(* next one has a new disk in the place of another, one more, or one less. *)
(* A new disk may have the name of one that has left, and proposers count  *)
(* names. A node that has moved to a membership ignores nodes that count   *)
(* the members before. Any node may be slow to move, also an old disk that *)
(* goes on beside the new one, and a membership may be skipped.            *)
(*                                                                         *)
(* Left out, since safety must not depend on it: how the next membership   *)
(* is decided (any change may be, at any time, but after a removal only by *)
(* a quorum that has refreshed), which proposer campaigns, and             *)
(* retransmission. Phases 1 and 2 are as in RedPaxos, with a number for a  *)
(* ballot. One disk uses a ballot in one incarnation, which counts one     *)
(* membership. A new disk does not know which ballots its name has used.   *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS
    Founders,      \* The disks of the first members.
    Newcomers,     \* The disks that may become members, in any order.
    NamesReturn,   \* Whether a new disk takes the name of one that has left, instead of a new name.
    MaxRemovals,
    Values,
    MaxBallot

VARIABLES
    chain,     \* All memberships so far, the first one first.
    name,      \* Of each acceptor: the first disk that had its name.
    counts,    \* Of each acceptor: which membership it counts; 0 for a new member that does not take part yet.
    admitted,  \* The acceptors that may promise and vote.
    told,      \* Of each acceptor: the others that have sent it their state since it last moved.
    promised,  \* Of each acceptor: it refuses every lower ballot.
    known,     \* Of each acceptor: the highest vote that it knows of, its own or an inherited one.
    counted,   \* Of each ballot: the membership that its owner counts; 0 while it is not used.
    promises,  \* Of each ballot: the names that promised it, each with the vote in its promise.
    proposed,  \* The value of each ballot, if there is one.
    voters     \* Of each ballot: the names that voted at it.

ballots == <<counted, promises, proposed, voters>>
vars == <<chain, name, counts, admitted, told, promised, known, ballots>>

Acceptors == Founders \union Newcomers
Ballots == 1..MaxBallot
Nothing == "nothing"
NoVote == [ballot |-> 0, value |-> Nothing]

Latest == chain[Len(chain)]
Seated == UNION {chain[i] : i \in 1..Len(chain)}
HasShrunk(number) == number > 1 /\ Cardinality(chain[number]) < Cardinality(chain[number - 1])

Quorum(members) == Cardinality(members) \div 2 + 1
\* Any set of so many members has one in common with every quorum that the lost member was in.
TransferCount(members) == Cardinality(members) - Quorum(members) + 1

\* So many members together know all that was chosen.
Needed(number) == IF HasShrunk(number) THEN Quorum(chain[number]) ELSE TransferCount(chain[number])

Highest(votes) == CHOOSE vote \in votes : \A other \in votes : other.ballot <= vote.ballot
Larger(one, other) == IF one < other THEN other ELSE one

Init ==
    /\ chain = <<Founders>>
    /\ name = [a \in Acceptors |-> a]
    /\ counts = [a \in Acceptors |-> IF a \in Founders THEN 1 ELSE 0]
    /\ admitted = Founders
    /\ told = [a \in Acceptors |-> {}]
    /\ promised = [a \in Acceptors |-> 0]
    /\ known = [a \in Acceptors |-> NoVote]
    /\ counted = [b \in Ballots |-> 0]
    /\ promises = [b \in Ballots |-> {}]
    /\ proposed = [b \in Ballots |-> Nothing]
    /\ voters = [b \in Ballots |-> {}]

-----------------------------------------------------------------------------
(* Members. *)

\* A member that refreshes counts its own state.
HasRefreshed(a) == a \in admitted /\ Cardinality(told[a] \union {a}) >= Needed(counts[a])

\* After a removal, only members that have refreshed take part in the decree of the next change.
MayChange ==
    HasShrunk(Len(chain)) => Cardinality({a \in Latest : counts[a] = Len(chain) /\ HasRefreshed(a)}) >= Quorum(Latest)

Change(members) == MayChange /\ chain' = Append(chain, members) /\ UNCHANGED <<counts, admitted, told, promised, known, ballots>>

\* The newcomer joins those that stay: all, or all but a lost one.
Join(newcomer, staying) ==
    /\ newcomer \notin Seated
    /\ \E taken \in IF NamesReturn THEN {name[a] : a \in Seated} \ {name[a] : a \in staying} ELSE {newcomer} :
        name' = [name EXCEPT ![newcomer] = taken]
    /\ Change(staying \union {newcomer})

Remove(a) ==
    /\ Latest # {a} /\ Cardinality({i \in 1..Len(chain) : HasShrunk(i)}) < MaxRemovals
    /\ Change(Latest \ {a}) /\ UNCHANGED name

HasSeat(a, number) == a \in chain[number]

\* A disk that has no seat stops, which is the same as never moving.
Move(a, number) ==
    /\ counts[a] < number /\ HasSeat(a, number)
    /\ counts' = [counts EXCEPT ![a] = number]
    /\ told' = [told EXCEPT ![a] = {}]
    /\ UNCHANGED <<chain, name, admitted, promised, known, ballots>>

HearsOf(asker, a) == a \in admitted /\ counts[a] = counts[asker]

PromiseTold(a) == promised[a]
VoteTold(a) == known[a]

\* A new member asks before it votes, and a member that refreshes while it votes.
Tell(a, asker) ==
    /\ counts[asker] > 0 /\ (asker \in admitted => HasShrunk(counts[asker]) /\ ~HasRefreshed(asker))
    /\ a # asker /\ HearsOf(asker, a) /\ a \notin told[asker]
    /\ told' = [told EXCEPT ![asker] = @ \union {a}]
    /\ promised' = [promised EXCEPT ![asker] = Larger(@, PromiseTold(a))]
    /\ known' = [known EXCEPT ![asker] = Highest({@, VoteTold(a)})]
    /\ UNCHANGED <<chain, name, counts, admitted, ballots>>

Admit(newcomer) ==
    /\ newcomer \notin admitted /\ counts[newcomer] > 0
    /\ Cardinality(told[newcomer]) >= Needed(counts[newcomer])
    /\ admitted' = admitted \union {newcomer}
    /\ UNCHANGED <<chain, name, counts, told, promised, known, ballots>>

-----------------------------------------------------------------------------
(* Paxos. *)

\* A disk under a name that returned begins above every ballot of the memberships before.
IsTooLow(b, number) == counted[b] < number

\* Any earlier ballot may be one that the old disk of a name has used, and the new one does not remember.
MayUseAgain(b, number) == counted[b] < number /\ ~IsTooLow(b, number) /\ \E a \in chain[number] : name[a] # a

Begin(b, number) ==
    /\ counted[b] = 0 \/ MayUseAgain(b, number)
    /\ counted' = [counted EXCEPT ![b] = number]
    /\ promises' = [promises EXCEPT ![b] = {}]
    /\ proposed' = [proposed EXCEPT ![b] = Nothing]
    /\ voters' = [voters EXCEPT ![b] = {}]
    /\ UNCHANGED <<chain, name, counts, admitted, told, promised, known>>

Hears(a, b) == a \in admitted /\ counted[b] > 0 /\ counts[a] = counted[b]

\* An acceptor answers again for the ballot that it has promised. That matters only before the proposal.
Promise(a, b) ==
    /\ Hears(a, b) /\ (promised[a] < b \/ (promised[a] = b /\ proposed[b] = Nothing))
    /\ \A promise \in promises[b] : promise.acceptor # name[a]
    /\ promised' = [promised EXCEPT ![a] = b]
    /\ promises' = [promises EXCEPT ![b] = @ \union {[acceptor |-> name[a], vote |-> known[a]]}]
    /\ UNCHANGED <<chain, name, counts, admitted, told, known, counted, proposed, voters>>

Propose(b, value) ==
    /\ counted[b] > 0 /\ proposed[b] = Nothing
    /\ \E some \in SUBSET promises[b] :
        /\ Cardinality(some) = Quorum(chain[counted[b]])
        /\ LET best == Highest({promise.vote : promise \in some}) IN best = NoVote \/ best.value = value
    /\ proposed' = [proposed EXCEPT ![b] = value]
    /\ UNCHANGED <<chain, name, counts, admitted, told, promised, known, counted, promises, voters>>

Vote(a, b) ==
    /\ Hears(a, b) /\ proposed[b] # Nothing /\ promised[a] <= b /\ name[a] \notin voters[b]
    /\ promised' = [promised EXCEPT ![a] = b]
    /\ known' = [known EXCEPT ![a] = [ballot |-> b, value |-> proposed[b]]]
    /\ voters' = [voters EXCEPT ![b] = @ \union {name[a]}]
    /\ UNCHANGED <<chain, name, counts, admitted, told, counted, promises, proposed>>

Next ==
    \/ \E newcomer \in Newcomers : Join(newcomer, Latest) \/ \E lost \in Latest : Join(newcomer, Latest \ {lost})
    \/ \E a \in Latest : Remove(a)
    \/ \E a \in Acceptors, number \in 1..Len(chain) : Move(a, number)
    \/ \E a, asker \in Acceptors : Tell(a, asker)
    \/ \E newcomer \in Newcomers : Admit(newcomer)
    \/ \E b \in Ballots, number \in 1..Len(chain) : Begin(b, number)
    \/ \E a \in Acceptors, b \in Ballots : Promise(a, b) \/ Vote(a, b)
    \/ \E b \in Ballots, value \in Values : Propose(b, value)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------

IsChosen(b) == counted[b] > 0 /\ Cardinality(voters[b]) >= Quorum(chain[counted[b]])

\* A value that is chosen at one ballot is the one proposed at every higher ballot.
ChosenForEver == \A one, other \in Ballots : IsChosen(one) /\ one < other => proposed[other] \in {Nothing, proposed[one]}

OneValuePerBallot == \A a \in Acceptors : known[a] # NoVote => proposed[known[a].ballot] \in {Nothing, known[a].value}

-----------------------------------------------------------------------------
(* Mistakes that break it. *)

FewerTell(number) == TransferCount(chain[number]) - 1
AsFewAfterRemoval(number) == TransferCount(chain[number])
PromisesForgotten(a) == 0
VotesForgotten(a) == NoVote
HearsAnybody(a, b) == a \in admitted /\ counted[b] > 0
NoMatterWhen(asker, a) == a \in admitted
NoRefreshAwaited == TRUE
SeatByName(a, number) == a \in Seated /\ \E member \in chain[number] : name[member] = name[a]
NoneTooLow(b, number) == FALSE

Alike == Permutations(Founders) \union Permutations(Newcomers) \union Permutations(Values)
=============================================================================
