------------------------------ MODULE Lineage ------------------------------
(***************************************************************************)
(* One decision among three members, of which one has a copy of its disk   *)
(* (paxos/rollback_detection/detector.py). That member may be reverted to the copy,    *)
(* with a restart or with its memory. Its answers carry the mark of its    *)
(* last synced write. The answers of the others carry the mark of it that  *)
(* they have recorded. A quorum counts only if the member's life contains  *)
(* each of these marks.                                                    *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS Copied, Others, MaxBallot, MaxSwaps

VARIABLES
    disk,           \* Of each member: its promise, its vote, and for the copied one its life, a sequence of synced writes.
    shelf,          \* The other disk of the copied member, in a set that is empty before the copy is taken.
    swaps,          \* How often that member has changed disks. It stands for the clock, which stamps each write.
    recorded,       \* The mark that each other member has recorded, in a set that may be empty.
    answers,        \* All promises and votes that were sent. Any may arrive late, twice or never.
    proposed        \* The value of each ballot, or 0. A ballot that is free to choose proposes its own number.

vars == <<disk, shelf, swaps, recorded, answers, proposed>>
Members == {Copied} \union Others
Ballots == 1..MaxBallot
Alike == Permutations(Others)
Life == disk[Copied].life

\* A write has the nonce of its start and a stamp. A mark is a write and its number.
MarkOf(life) == [count |-> Len(life), write |-> life[Len(life)]]
HasLived(life, mark) == mark.count <= Len(life) /\ life[mark.count] = mark.write
Written(life) == Append(life, [life[Len(life)] EXCEPT !.stamp = swaps])
Started(life, stamp) == Append(life, [nonce |-> <<Len(life), stamp>>, stamp |-> stamp])

\* What the nodes do; the mistakes below take the place of these.
Contains(life, mark) == HasLived(life, mark)
PassedOn(a) == recorded[a]
Announced == MarkOf(Life)

\* The lowest ballot needs no promises.
Init ==
    /\ disk = [a \in Members |-> [promised |-> 0, voted |-> 0, life |-> IF a = Copied THEN Started(<<>>, 0) ELSE <<>>]]
    /\ shelf = {} /\ swaps = 0 /\ recorded = [a \in Others |-> {}]
    /\ answers = {} /\ proposed = [b \in Ballots |-> IF b = 1 THEN 1 ELSE 0]

\* The other disk has a write that this one lacks. Only the property looks at `behind` and `knows`.
IsBehind == \E other \in shelf : ~HasLived(Life, MarkOf(other.life))
Answer(a, kind, b, voted) ==
    LET life == IF a = Copied THEN Written(Life) ELSE <<>> IN
    /\ disk' = [disk EXCEPT ![a] = [promised |-> b, voted |-> voted, life |-> life]]
    /\ answers' = answers \union {[from |-> a, kind |-> kind, ballot |-> b, voted |-> voted, life |-> life,
                                   tells |-> IF a = Copied THEN {} ELSE PassedOn(a),
                                   knows |-> IF a = Copied THEN {} ELSE recorded[a], behind |-> a = Copied /\ IsBehind]}
    /\ UNCHANGED <<shelf, swaps, recorded, proposed>>

Promise(a, b) == b > disk[a].promised /\ proposed[b] = 0 /\ Answer(a, "promise", b, disk[a].voted)
Vote(a, b) == b >= disk[a].promised /\ b > disk[a].voted /\ proposed[b] # 0 /\ Answer(a, "vote", b, b)

\* Two answers are a quorum, unless one tells of a mark that the other's life does not contain.
Counts(one, other, kind, b) ==
    /\ one.from # other.from /\ other.from # Copied
    /\ \A m \in {one, other} : m.kind = kind /\ m.ballot = b
    /\ one.from = Copied => \A mark \in other.tells : Contains(one.life, mark)

Propose(b) == proposed[b] = 0 /\ \E one, other \in answers :
    LET voted == IF one.voted > other.voted THEN one.voted ELSE other.voted IN
    /\ Counts(one, other, "promise", b)
    /\ proposed' = [proposed EXCEPT ![b] = IF voted = 0 THEN b ELSE proposed[voted]]
    /\ UNCHANGED <<disk, shelf, swaps, recorded, answers>>

\* To keep the search short, one mark is recorded in all, and only one that tells the disks apart.
Record(a) ==
    /\ \A each \in Others : recorded[each] = {}
    /\ swaps < MaxSwaps /\ \E other \in shelf : ~HasLived(other.life, MarkOf(Life))
    /\ recorded' = [recorded EXCEPT ![a] = {Announced}]
    /\ UNCHANGED <<disk, shelf, swaps, answers, proposed>>

Copy == shelf = {} /\ shelf' = {disk[Copied]} /\ UNCHANGED <<disk, swaps, recorded, answers, proposed>>

\* The member goes on with the other disk. It starts anew, or has the memory that belongs to that disk.
Swap == swaps < MaxSwaps /\ \E other \in shelf : \E life \in {other.life, Started(other.life, swaps + 1)} :
    /\ disk' = [disk EXCEPT ![Copied] = [other EXCEPT !.life = life]] /\ shelf' = {disk[Copied]} /\ swaps' = swaps + 1
    /\ UNCHANGED <<recorded, answers, proposed>>

\* A disk that was behind has met a quorum in which the other member had not recorded the later life. No node knows this.
Unwitnessed == \E one, other \in answers :
    /\ one.behind /\ other.from # Copied /\ one.kind = other.kind /\ one.ballot = other.ballot
    /\ \A mark \in other.knows : HasLived(one.life, mark)

\* Nothing is promised after a quorum without a witness, so the search ends there.
Next == ~Unwitnessed /\
    \/ \E b \in Ballots : Propose(b) \/ \E a \in Members : Promise(a, b) \/ Vote(a, b)
    \/ \E a \in Others : Record(a)
    \/ Copy \/ Swap

Spec == Init /\ [][Next]_vars

Decided == {proposed[b] : b \in {b \in Ballots : \E one, other \in answers : Counts(one, other, "vote", b)}}
AgreementIfWitnessed == Cardinality(Decided) <= 1 \/ Unwitnessed

\* A member stops when it is told of a mark that it does not contain.
OnlyCopiesStop == swaps = 0 => \A a \in Others : \A mark \in recorded[a] : Contains(Life, mark)

-----------------------------------------------------------------------------
(* Mistakes, each in place of one definition above. *)

\* Plain counters, which a copy overtakes; or nonces without stamps, which a machine that is reverted with its memory repeats.
ByCount(life, mark) == mark.count <= Len(life)
ByNonce(life, mark) == mark.count <= Len(life) /\ life[mark.count].nonce = mark.write.nonce

\* A member keeps what it has recorded to itself; a store announces a write that it has not synced.
NothingPassedOn(a) == {}
Unsynced == MarkOf(Written(Life))

=============================================================================
