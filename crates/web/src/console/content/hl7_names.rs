//! Names of common HL7 v2 segments and their fields.

/// Returns the name of a segment, and the names of its first fields joined by `|`. Both strings are empty for an
/// unknown segment.
pub(super) fn of(segment: &str) -> (&'static str, &'static str) {
    match segment {
        "MSH" => (
            "Message header",
            "Field separator|Encoding characters|Sending application|Sending facility|Receiving application|\
             Receiving facility|Date/time of message|Security|Message type|Message control ID|Processing ID|\
             Version ID|Sequence number|Continuation pointer|Accept acknowledgment type|\
             Application acknowledgment type|Country code|Character set|Principal language|\
             Alternate character set handling|Message profile identifier",
        ),
        "MSA" => (
            "Message acknowledgment",
            "Acknowledgment code|Message control ID|Text message|Expected sequence number|\
             Delayed acknowledgment type|Error condition",
        ),
        "ERR" => (
            "Error",
            "Error code and location|Error location|HL7 error code|Severity|Application error code|\
             Application error parameter|Diagnostic information|User message",
        ),
        "EVN" => (
            "Event type",
            "Event type code|Recorded date/time|Date/time of planned event|Event reason code|Operator ID|\
             Event occurred|Event facility",
        ),
        "PID" => (
            "Patient identification",
            "Set ID|Patient ID|Patient identifier list|Alternate patient ID|Patient name|Mother's maiden name|\
             Date/time of birth|Administrative sex|Patient alias|Race|Patient address|County code|\
             Home phone number|Business phone number|Primary language|Marital status|Religion|\
             Patient account number|Social security number|Driver's license number|Mother's identifier|\
             Ethnic group|Birth place|Multiple birth indicator|Birth order|Citizenship|Veterans military status|\
             Nationality|Date/time of death|Death indicator",
        ),
        "MRG" => (
            "Merge patient information",
            "Prior patient identifier list|Prior alternate patient ID|Prior patient account number|\
             Prior patient ID|Prior visit number|Prior alternate visit ID|Prior patient name",
        ),
        "NK1" => (
            "Next of kin",
            "Set ID|Name|Relationship|Address|Phone number|Business phone number|Contact role|Start date|End date",
        ),
        "PV1" => (
            "Patient visit",
            "Set ID|Patient class|Assigned patient location|Admission type|Preadmit number|\
             Prior patient location|Attending doctor|Referring doctor|Consulting doctor|Hospital service|\
             Temporary location|Preadmit test indicator|Readmission indicator|Admit source|Ambulatory status|\
             VIP indicator|Admitting doctor|Patient type|Visit number|Financial class|Charge price indicator|\
             Courtesy code|Credit rating|Contract code|Contract effective date|Contract amount|Contract period|\
             Interest code|Transfer to bad debt code|Transfer to bad debt date|Bad debt agency code|\
             Bad debt transfer amount|Bad debt recovery amount|Delete account indicator|Delete account date|\
             Discharge disposition|Discharged to location|Diet type|Servicing facility|Bed status|Account status|\
             Pending location|Prior temporary location|Admit date/time|Discharge date/time",
        ),
        "AL1" => (
            "Allergy",
            "Set ID|Allergen type|Allergen|Severity|Reaction|Identification date",
        ),
        "DG1" => (
            "Diagnosis",
            "Set ID|Coding method|Diagnosis code|Description|Diagnosis date/time|Diagnosis type",
        ),
        "IN1" => (
            "Insurance",
            "Set ID|Insurance plan ID|Insurance company ID|Insurance company name|Insurance company address|\
             Contact person|Phone number|Group number|Group name",
        ),
        "ORC" => (
            "Common order",
            "Order control|Placer order number|Filler order number|Placer group number|Order status|\
             Response flag|Quantity/timing|Parent|Date/time of transaction|Entered by|Verified by|\
             Ordering provider|Enterer's location|Call back phone number|Order effective date/time|\
             Order control code reason|Entering organization|Entering device|Action by|\
             Advanced beneficiary notice code|Ordering facility name",
        ),
        "TQ1" => (
            "Timing/quantity",
            "Set ID|Quantity|Repeat pattern|Explicit time|Relative time and units|Service duration|\
             Start date/time|End date/time|Priority",
        ),
        "OBR" => (
            "Observation request",
            "Set ID|Placer order number|Filler order number|Universal service identifier|Priority|\
             Requested date/time|Observation date/time|Observation end date/time|Collection volume|\
             Collector identifier|Specimen action code|Danger code|Relevant clinical information|\
             Specimen received date/time|Specimen source|Ordering provider|Order callback phone number|\
             Placer field 1|Placer field 2|Filler field 1|Filler field 2|Result status change date/time|\
             Charge to practice|Diagnostic service section|Result status|Parent result|Quantity/timing|\
             Result copies to|Parent|Transportation mode|Reason for study|Principal result interpreter",
        ),
        "OBX" => (
            "Observation result",
            "Set ID|Value type|Observation identifier|Observation sub-ID|Observation value|Units|Reference range|\
             Abnormal flags|Probability|Nature of abnormal test|Result status|Effective date of reference range|\
             User-defined access checks|Date/time of observation|Producer's ID|Responsible observer|\
             Observation method|Equipment instance identifier|Date/time of analysis",
        ),
        "SPM" => (
            "Specimen",
            "Set ID|Specimen ID|Specimen parent IDs|Specimen type|Type modifier|Additives|Collection method|\
             Source site|Source site modifier|Collection site|Specimen role|Collection amount|\
             Grouped specimen count|Description|Handling code|Risk code|Collection date/time|Received date/time",
        ),
        "NTE" => (
            "Notes and comments",
            "Set ID|Source of comment|Comment|Comment type",
        ),
        _ => ("", ""),
    }
}
