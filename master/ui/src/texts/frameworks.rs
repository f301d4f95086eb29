//! Texts of Mesos frameworks and roles.

texts! {
    confirm_teardown: "All tasks of the framework are killed, and its scheduler cannot subscribe with this id again. Named volumes are kept.", "프레임워크의 모든 태스크가 종료되며 스케줄러는 이 ID로 다시 구독할 수 없습니다. 명명된 볼륨은 유지됩니다.", "框架的所有任务都将被终止，其调度器无法再用此 ID 订阅。命名卷会保留。", "フレームワークのすべてのタスクを終了します。スケジューラーはこの ID で再登録できません。名前付きボリュームは保持されます。";
    dominant_share: "Dominant share", "지배적 점유율", "主导份额", "ドミナントシェア";
    fair_share_reached(role): "The role {role} has its fair share", "{role} 역할이 공정 점유율에 도달했습니다", "角色 {role} 已达到公平份额", "ロール {role} は公平な割り当てに達しています";
    framework_connected: "Connected", "연결됨", "已连接", "接続中";
    framework_disconnected: "Disconnected", "연결 끊김", "已断开", "切断";
    frameworks: "Frameworks", "프레임워크", "框架", "フレームワーク";
    frameworks_hint: "Mesos schedulers that share the cluster with apps and jobs.", "앱 및 작업과 클러스터를 공유하는 Mesos 스케줄러입니다.", "与应用和作业共享集群的 Mesos 调度器。", "アプリやジョブとクラスターを共有する Mesos スケジューラーです。";
    no_frameworks: "No frameworks", "프레임워크 없음", "没有框架", "フレームワークはありません";
    no_frameworks_hint: "Give a Mesos framework the address of any node as its master.", "Mesos 프레임워크의 마스터로 아무 노드의 주소를 지정하세요.", "将任一节点的地址设为 Mesos 框架的 master。", "Mesos フレームワークのマスターに任意のノードのアドレスを指定してください。";
    quota: "Quota", "할당량", "配额", "クォータ";
    quota_exceeded(role): "The quota of the role {role} is used up", "{role} 역할의 할당량을 모두 사용했습니다", "角色 {role} 的配额已用完", "ロール {role} のクォータを使い切っています";
    tear_down: "Tear down", "해제", "移除", "破棄";
    weight: "Weight", "가중치", "权重", "重み";
}
